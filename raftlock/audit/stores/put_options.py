"""Upload options: encryption, storage class, bandwidth limit and part size."""

from typing import NamedTuple

DEFAULT = "default"
ENCRYPTIONS = (DEFAULT, "AES256", "aws:kms", "aws:kms:dsse")
STANDARD = "STANDARD"
READABLE_CLASSES = (STANDARD, "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR")
"""Classes that need no restore. New objects must be readable to be compared and verified."""
BANDWIDTH_MIN = 16 << 10
"""One send block per second. A store may treat a slower connection as dead."""
PART_SIZE_MIN = 5 << 20
PART_SIZE_MAX = 5 << 30
"""S3's limits on the size of a part."""


class BadPutOption(ValueError):
    """An upload option is invalid, or conflicts with another."""

    def __init__(self, option: str, problem: str) -> None:
        super().__init__(f"{option}: {problem}")
        self.option, self.problem = option, problem


class PutOptions(NamedTuple):
    """Upload options. The defaults use the bucket's own settings."""

    encryption: str = DEFAULT
    kms_key: str = ""
    """Empty for the account's AWS managed key."""
    storage_class: str = STANDARD
    """Applies to record objects only. The others are small and read often."""
    bandwidth: int = 0
    """Bytes per second; 0 means no limit."""
    part_size: int = 0
    """Larger objects use multipart uploads; 0 disables them."""

    def check(self, scheme: str) -> None:
        """Raise BadPutOption unless the options are valid for a store with this URL scheme."""
        for option, value in self._asdict().items():
            if scheme != "s3" and value != PutOptions._field_defaults[option]:
                raise BadPutOption(option, "applies only to an S3 bucket, not to a directory")
        if self.encryption not in ENCRYPTIONS:
            raise BadPutOption("encryption", _one_of(self.encryption, ENCRYPTIONS))
        if self.kms_key and not self.encryption.startswith("aws:kms"):
            raise BadPutOption(
                "kms_key", f"requires aws:kms encryption, but encryption is {self.encryption}"
            )
        if self.storage_class not in READABLE_CLASSES:
            problem = _one_of(self.storage_class, READABLE_CLASSES)
            raise BadPutOption(
                "storage_class",
                f"{problem}; to archive records later, use `raftlock audit init-bucket --move`",
            )
        if self.bandwidth and self.bandwidth < BANDWIDTH_MIN:
            problem = f"{self.bandwidth} is less than {BANDWIDTH_MIN} bytes per second (use 0 for no limit)"
            raise BadPutOption("bandwidth", problem)
        if self.part_size and not PART_SIZE_MIN <= self.part_size <= PART_SIZE_MAX:
            problem = f"{self.part_size} is not between {PART_SIZE_MIN} and {PART_SIZE_MAX} (use 0 to disable multipart uploads)"
            raise BadPutOption("part_size", problem)

    @property
    def asked(self) -> str:
        """Describe the options that a store might reject, for error messages. Empty if none."""
        found = []
        if self.encryption != DEFAULT:
            key = f" with kms_key {self.kms_key}" if self.kms_key else ""
            found.append(f"encryption {self.encryption}{key}")
        if self.storage_class != STANDARD:
            found.append(f"storage_class {self.storage_class}")
        return " and ".join(found)


def _one_of(value: str, allowed: tuple[str, ...]) -> str:
    return f"{value!r} is not one of {', '.join(allowed)}"
