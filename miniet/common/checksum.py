"""`crc32c(data, crc=0)`: the CRC-32C of `data`, continuing the checksum `crc`."""

from crc32c import crc32c

__all__ = ["crc32c"]
