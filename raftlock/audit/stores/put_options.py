"""How objects are written: encryption, class, pace and parts, and what of it a place takes.

It must not know how a store is asked.
"""

from typing import NamedTuple

DEFAULT = "default"
ENCRYPTIONS = (DEFAULT, "AES256", "aws:kms", "aws:kms:dsse")
STANDARD = "STANDARD"
READABLE_CLASSES = (STANDARD, "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR")
"""Those whose objects can be read at once: what was shipped must be, to be compared and verified."""
BANDWIDTH_MIN = 16 << 10
"""One block of an HTTP client a second: slower than that a store takes the connection for dead."""
PART_SIZE_MIN = 5 << 20
PART_SIZE_MAX = 5 << 30
"""What S3 takes as a part."""


class BadPutOption(ValueError):
    """An option that is not allowed, or not together with the others."""

    def __init__(self, option: str, problem: str) -> None:
        super().__init__(f"{option}: {problem}")
        self.option, self.problem = option, problem


class PutOptions(NamedTuple):
    """How a shipper writes. Without any, as the bucket has it."""

    encryption: str = DEFAULT
    kms_key: str = ""
    """Of KMS; empty: the account's own for S3."""
    storage_class: str = STANDARD
    """Of records. What the other objects are is small and read often."""
    bandwidth: int = 0
    """Bytes a second; 0: no limit."""
    part_size: int = 0
    """Objects larger than this go in parts; 0: none does."""

    def check(self, scheme: str) -> None:
        """Raise BadPutOption for what a place of this scheme does not take."""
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
        """Return what a store may refuse of an object's writing, in words; empty: nothing."""
        found = []
        if self.encryption != DEFAULT:
            key = f" with kms_key {self.kms_key}" if self.kms_key else ""
            found.append(f"encryption {self.encryption}{key}")
        if self.storage_class != STANDARD:
            found.append(f"storage_class {self.storage_class}")
        return " and ".join(found)


def _one_of(value: str, allowed: tuple[str, ...]) -> str:
    return f"{value!r} is not one of {', '.join(allowed)}"
