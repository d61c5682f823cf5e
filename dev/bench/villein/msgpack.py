"""MessagePack as Serf's RPC and gossip use it: the old format, in which text and bytes are one type."""
import struct

CONSTANTS = {0xc0: None, 0xc2: False, 0xc3: True}
NUMBERS = {0xca: ">f", 0xcb: ">d", 0xcc: ">B", 0xcd: ">H", 0xce: ">I", 0xcf: ">Q", 0xd0: ">b", 0xd1: ">h", 0xd2: ">i", 0xd3: ">q"}
LENGTHS = {0xc4: (">B", bytes), 0xc5: (">H", bytes), 0xc6: (">I", bytes), 0xd9: (">B", bytes), 0xda: (">H", bytes), 0xdb: (">I", bytes),
           0xdc: (">H", list), 0xdd: (">I", list), 0xde: (">H", dict), 0xdf: (">I", dict)}


class Incomplete(Exception):
    """The buffer ends inside a value."""


def pack(value):
    """Encodes a value."""
    if value is None or isinstance(value, bool):
        return {None: b"\xc0", False: b"\xc2", True: b"\xc3"}[value]
    if isinstance(value, int):
        if 0 <= value < 128:
            return bytes([value])
        for mark, form, limit in ((0xcc, ">B", 1 << 8), (0xcd, ">H", 1 << 16), (0xce, ">I", 1 << 32), (0xcf, ">Q", 1 << 64)):
            if 0 <= value < limit:
                return bytes([mark]) + struct.pack(form, value)
        return b"\xd3" + struct.pack(">q", value)
    if isinstance(value, str):
        value = value.encode()
    if isinstance(value, bytes):
        return header(len(value), 0xa0, 32, 0xda) + value
    if isinstance(value, (list, tuple)):
        return header(len(value), 0x90, 16, 0xdc) + b"".join(map(pack, value))
    return header(len(value), 0x80, 16, 0xde) + b"".join(pack(key) + pack(item) for key, item in value.items())


def header(length, short, limit, long):
    """Returns the type byte and length of a text, list or map."""
    if length < limit:
        return bytes([short | length])
    return struct.pack(">BH", long, length) if length < 1 << 16 else struct.pack(">BI", long + 1, length)


def unpack(data, at=0):
    """Returns the value at `at` and the position behind it. Text comes as bytes, the keys of maps as str."""
    if at >= len(data):
        raise Incomplete
    mark, at = data[at], at + 1
    if mark < 0x80 or mark >= 0xe0:
        return (mark if mark < 0x80 else mark - 256), at
    if mark in CONSTANTS:
        return CONSTANTS[mark], at
    if mark in NUMBERS:
        return number(data, at, NUMBERS[mark])
    if mark in LENGTHS:
        form, kind = LENGTHS[mark]
        length, at = number(data, at, form)
    elif mark < 0xc0:
        kind, length = (bytes, mark & 31) if mark >= 0xa0 else (list if mark >= 0x90 else dict, mark & 15)
    else:
        raise ValueError(f"unknown MessagePack type {mark:#x}")
    if kind is bytes:
        if at + length > len(data):
            raise Incomplete
        return bytes(data[at:at + length]), at + length
    values = []
    for _ in range(length * (2 if kind is dict else 1)):
        value, at = unpack(data, at)
        values.append(value)
    if kind is dict:
        values = {key.decode(): value for key, value in zip(values[::2], values[1::2])}
    return values, at


def number(data, at, form):
    end = at + struct.calcsize(form)
    if end > len(data):
        raise Incomplete
    return struct.unpack_from(form, data, at)[0], end
