"""The measurements behind `compare` (other systems) and `against` (another build)."""
