"""The modules _bz2 and _lzma, on top of the engine's libbz2 and liblzma (codecs.c)."""
import struct
from collections.abc import Mapping, Sequence

import _perigee_codecs

CHECK_NONE, CHECK_CRC32, CHECK_CRC64, CHECK_SHA256, CHECK_ID_MAX, CHECK_UNKNOWN = 0, 1, 4, 10, 15, 16
FORMAT_AUTO, FORMAT_XZ, FORMAT_ALONE, FORMAT_RAW = range(4)
FILTER_LZMA1, FILTER_LZMA2 = 0x4000000000000001, 0x21
FILTER_DELTA, FILTER_X86, FILTER_POWERPC, FILTER_IA64, FILTER_ARM, FILTER_ARMTHUMB, FILTER_SPARC = range(3, 10)
MF_HC3, MF_HC4, MF_BT2, MF_BT3, MF_BT4 = 0x03, 0x04, 0x12, 0x13, 0x14
MODE_FAST, MODE_NORMAL = 1, 2
PRESET_DEFAULT, PRESET_EXTREME = 6, 1 << 31

# Kinds of streams. The kind of an LZMA stream is the base value plus its format.
_BZ2_ENCODER, _BZ2_DECODER, _LZMA_ENCODER, _LZMA_DECODER = 0, 1, 1, 5
_CHUNK = 64 << 10
_FILTERS = {
    FILTER_LZMA1: 'lzma1', FILTER_LZMA2: 'lzma2', FILTER_DELTA: 'delta', FILTER_X86: 'x86', FILTER_POWERPC: 'powerpc',
    FILTER_IA64: 'ia64', FILTER_ARM: 'arm', FILTER_ARMTHUMB: 'armthumb', FILTER_SPARC: 'sparc',
}
_OPTION_NAMES = {'dict_size': 'dict', 'nice_len': 'nice', 'start_offset': 'start'}
_OPTION_VALUES = {
    'mode': {MODE_FAST: 'fast', MODE_NORMAL: 'normal'},
    'mf': {MF_HC3: 'hc3', MF_HC4: 'hc4', MF_BT2: 'bt2', MF_BT3: 'bt3', MF_BT4: 'bt4'},
}
_PRESET_DICTIONARY_BITS = 18, 20, 21, 22, 22, 23, 23, 24, 25, 26
_LZMA_STREAM_END, _LZMA_GET_CHECK, _LZMA_MEM_ERROR = 1, 4, 5
_LZMA_ERRORS = {
    3: 'Unsupported integrity check', 6: 'Memory usage limit exceeded', 7: 'Input format not supported by decoder',
    8: 'Invalid or unsupported options', 9: 'Corrupt input data', 11: 'Internal error',
}
_BZ_STREAM_END, _BZ_MEM_ERROR = 4, -3

_Filter = Mapping[str, int]


class LZMAError(Exception):
    """A call to liblzma failed."""


class _Stream:
    eof = False
    check = CHECK_UNKNOWN

    def __init__(self, kind: int, option: int = 0, filters: Sequence[_Filter] = ()) -> None:
        self._handle_status = _bz2_status if kind <= _BZ2_DECODER else _lzma_status
        self._input, self._offset = b'', 0
        status, self._stream = _perigee_codecs.create(kind, option, ' '.join(map(_filter_text, filters)))
        self._handle_status(status)

    def _feed(self, data: bytes) -> None:
        if view := memoryview(data):
            self._input, self._offset = self._input[self._offset:] + view.tobytes(), 0

    def _run(self, finish: bool = False, limit: int = _CHUNK) -> bytes:
        output: bytes
        status, self._offset, output, check = _perigee_codecs.run(self._stream, self._input, self._offset, finish, limit)
        if status == _LZMA_GET_CHECK:
            self.check = check
        if self._handle_status(status):
            self.eof, self._stream = True, None
        return output


def _bz2_status(status: int) -> bool:
    """Raises an exception for an error, and otherwise reports whether the stream has ended."""
    if status < 0:
        raise MemoryError() if status == _BZ_MEM_ERROR else OSError('Invalid data stream')
    return status == _BZ_STREAM_END


def _lzma_status(status: int) -> bool:
    if status == _LZMA_MEM_ERROR:
        raise MemoryError('LZMA needs more memory: use a lower preset or raise limits.memory')
    if status in _LZMA_ERRORS:
        raise LZMAError(_LZMA_ERRORS[status])
    return status == _LZMA_STREAM_END


class _Compressor(_Stream):
    def compress(self, data: bytes) -> bytes:
        if self.eof:
            raise ValueError('Compressor has been flushed')
        self._feed(data)
        parts = []
        while self._offset < len(self._input):
            parts.append(self._run())
        return b''.join(parts)

    def flush(self) -> bytes:
        if self.eof:
            raise ValueError('Repeated call to flush()')
        parts = []
        while not self.eof:
            parts.append(self._run(finish=True))
        return b''.join(parts)


class _Decompressor(_Stream):
    needs_input = True

    @property
    def unused_data(self) -> bytes:
        return self._input[self._offset:] if self.eof else b''

    def decompress(self, data: bytes, max_length: int = -1) -> bytes:
        if self.eof:
            raise EOFError('End of stream already reached')
        self._feed(data)
        output = bytearray()
        while True:
            limit = _CHUNK if max_length < 0 else min(_CHUNK, max_length - len(output))
            output += (part := self._run(limit=limit))
            self.needs_input = not self.eof and len(part) < limit and self._offset == len(self._input)
            if self.eof or self.needs_input or len(output) == max_length:
                return bytes(output)


class BZ2Compressor(_Compressor):
    def __init__(self, compresslevel: int = 9) -> None:
        if not 1 <= compresslevel <= 9:
            raise ValueError('compresslevel must be between 1 and 9')
        super().__init__(_BZ2_ENCODER, compresslevel)


class BZ2Decompressor(_Decompressor):
    def __init__(self) -> None:
        super().__init__(_BZ2_DECODER)


class LZMACompressor(_Compressor):
    def __init__(self, format: int = FORMAT_XZ, check: int = -1, preset: int | None = None, filters: Sequence[_Filter] | None = None) -> None:
        if format not in (FORMAT_XZ, FORMAT_ALONE, FORMAT_RAW):
            raise ValueError(f'Invalid container format: {format}')
        if format != FORMAT_XZ and check not in (-1, CHECK_NONE):
            raise ValueError('Integrity checks are only supported by FORMAT_XZ')
        if preset is not None and filters is not None:
            raise ValueError('Cannot specify both preset and filter chain')
        if filters is None:
            if format == FORMAT_RAW:
                raise ValueError('Must specify filters for FORMAT_RAW')
            spec = {'id': FILTER_LZMA2 if format == FORMAT_XZ else FILTER_LZMA1}
            filters = [spec | (_DEFAULT_OPTIONS if preset is None else {'preset': preset})]
        super().__init__(_LZMA_ENCODER + format, CHECK_CRC64 if check == -1 else check, filters)


# The default preset has a dictionary of 8 MiB and needs 94 MiB, which exceeds a function's default memory limit.
_DEFAULT_OPTIONS = {'dict_size': 1 << 20}


class LZMADecompressor(_Decompressor):
    def __init__(self, format: int = FORMAT_AUTO, memlimit: int | None = None, filters: Sequence[_Filter] | None = None) -> None:
        if format not in (FORMAT_AUTO, FORMAT_XZ, FORMAT_ALONE, FORMAT_RAW):
            raise ValueError(f'Invalid container format: {format}')
        if format == FORMAT_RAW and memlimit is not None:
            raise ValueError('Cannot specify memory limit with FORMAT_RAW')
        if (format == FORMAT_RAW) != (filters is not None):
            raise ValueError('Filters must be specified with FORMAT_RAW, and only with FORMAT_RAW')
        if format in (FORMAT_ALONE, FORMAT_RAW):
            self.check = CHECK_NONE
        super().__init__(_LZMA_DECODER + format, 2**64 - 1 if memlimit is None else memlimit, filters or ())


def is_check_supported(check: int) -> bool:
    return check in (CHECK_NONE, CHECK_CRC32, CHECK_CRC64, CHECK_SHA256)


def _filter_text(spec: _Filter) -> str:
    """Converts a filter to the notation of `xz --filters`. The preset comes first because it resets the other options."""
    options = dict(spec)
    if not (name := _FILTERS.get(options.pop('id', 0))):
        raise ValueError(f'Invalid filter ID: {spec.get("id")}')
    parts = []
    if (preset := options.pop('preset', None)) is not None:
        parts.append(f'preset={preset & ~PRESET_EXTREME}' + ('e' if preset & PRESET_EXTREME else ''))
    parts += (f'{_OPTION_NAMES.get(key, key)}={_OPTION_VALUES.get(key, {}).get(value, value)}' for key, value in options.items())
    return f'{name}:{",".join(parts)}'


def _encode_filter_properties(spec: _Filter) -> bytes:
    """Returns the header of an LZMA1 stream, for zipfile."""
    if spec['id'] != FILTER_LZMA1:
        raise LZMAError('Only the properties of FILTER_LZMA1 are supported')
    size = 1 << _PRESET_DICTIONARY_BITS[spec['preset'] & ~PRESET_EXTREME] if 'preset' in spec else _DEFAULT_OPTIONS['dict_size']
    return struct.pack('<BI', (spec.get('pb', 2) * 5 + spec.get('lp', 0)) * 9 + spec.get('lc', 3), spec.get('dict_size', size))


def _decode_filter_properties(filter_id: int, encoded: bytes) -> _Filter:
    if filter_id != FILTER_LZMA1 or len(encoded) != 5:
        raise LZMAError('Only the properties of FILTER_LZMA1 are supported')
    packed, size = struct.unpack('<BI', encoded)
    return {'id': filter_id, 'lc': packed % 9, 'lp': packed // 9 % 5, 'pb': packed // 45, 'dict_size': size}
