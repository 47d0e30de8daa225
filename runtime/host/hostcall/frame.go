package hostcall

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
)

// valueTag identifies the type of a value in an encoded request or reply.
type valueTag uint8

const (
	tagNull   valueTag = iota // no payload
	tagBool                   // one byte
	tagNumber                 // a little-endian float64
	tagString                 // UTF-8
	tagBytes
	tagJSON
	tagError // an Error as JSON; only in replies

	tagBits          = 3
	valueHeaderBytes = 4
)

// Limits of a frame, which is one encoded request or reply.
const (
	MaxFrame          = 64 << 20 // bytes
	maxJSONBytes      = 1 << 20  // bytes of one JSON argument
	maxValuesPerFrame = 16
)

// ErrTooLarge rejects a request or a reply that exceeds MaxFrame.
var ErrTooLarge = Errorf(CodeRange, "the data for one operation exceeds %d MiB: process it in parts", MaxFrame>>20)

var errMalformed = Errorf(CodeType, "malformed host call")

type frameValue struct {
	tag     valueTag
	payload []byte
}

func (v frameValue) valid() bool {
	switch v.tag {
	case tagNull:
		return len(v.payload) == 0
	case tagBool:
		return len(v.payload) == 1
	case tagNumber:
		return len(v.payload) == 8
	}
	return v.tag < tagError
}

// decodeRequest splits a request frame. The payloads point into the frame.
func decodeRequest(frame []byte) (name string, args []frameValue, err error) {
	if len(frame) > MaxFrame {
		return "", nil, ErrTooLarge
	}
	values := make([]frameValue, 0, maxValuesPerFrame/2)
	for len(frame) > 0 {
		if len(frame) < valueHeaderBytes || len(values) == maxValuesPerFrame {
			return "", nil, errMalformed
		}
		header := binary.LittleEndian.Uint32(frame)
		end := valueHeaderBytes + int(header>>tagBits)
		if end > len(frame) {
			return "", nil, errMalformed
		}
		v := frameValue{valueTag(header % (1 << tagBits)), frame[valueHeaderBytes:end:end]}
		if !v.valid() {
			return "", nil, errMalformed
		}
		if v.tag == tagJSON && len(v.payload) > maxJSONBytes {
			return "", nil, Errorf(CodeRange, "the options for one operation exceed %d MiB", maxJSONBytes>>20)
		}
		values, frame = append(values, v), frame[end:]
	}
	if len(values) == 0 || values[0].tag != tagString {
		return "", nil, errMalformed
	}
	return string(values[0].payload), values[1:], nil
}

// appendValue encodes one value.
func appendValue(frame []byte, v any) ([]byte, error) {
	switch v := v.(type) {
	case nil:
		return appendPayload(frame, tagNull, "")
	case bool:
		if v {
			return appendPayload(frame, tagBool, "\x01")
		}
		return appendPayload(frame, tagBool, "\x00")
	case int:
		return appendValue(frame, float64(v))
	case float64:
		return appendPayload(frame, tagNumber, binary.LittleEndian.AppendUint64(nil, math.Float64bits(v)))
	case string:
		return appendPayload(frame, tagString, v)
	case []byte:
		return appendPayload(frame, tagBytes, v)
	}
	b, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	return appendPayload(frame, tagJSON, b)
}

func appendPayload[T string | []byte](frame []byte, t valueTag, payload T) ([]byte, error) {
	if len(payload) > MaxFrame {
		return nil, ErrTooLarge
	}
	frame = binary.LittleEndian.AppendUint32(frame, uint32(len(payload))<<tagBits|uint32(t))
	return append(frame, payload...), nil
}

// maxErrorMessageBytes limits error messages, which may quote the guest's input.
const maxErrorMessageBytes = 4096

// ErrorReply returns the reply frame for an error.
func ErrorReply(err error) []byte {
	reply := Error{Code: CodeFailed, Message: err.Error()}
	if e, ok := errors.AsType[*Error](err); ok {
		reply.Code = e.Code
	}
	reply.Message = reply.Message[:min(len(reply.Message), maxErrorMessageBytes)]
	b, _ := json.Marshal(reply) // Two short strings always encode and fit.
	frame, _ := appendPayload(nil, tagError, b)
	return frame
}
