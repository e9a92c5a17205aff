"""Edits of the access file: adding a team, and rotating and revoking keys."""
