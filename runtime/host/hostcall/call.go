package hostcall

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
)

// Call is one invocation of an operation. Its accessors number the arguments from 0. If an argument is missing or has
// the wrong type, the accessor ends the operation and the guest receives an error.
type Call struct {
	session       *Session
	opName        string
	args          []frameValue
	reservedBytes int64
}

// Error is an error that the guest can catch. Bindings choose the exception class by Code.
type Error struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

func (e *Error) Error() string { return e.Message }

// General error codes. Network errors use POSIX names such as ECONNREFUSED.
const (
	CodeType        = "ERR_INVALID_ARG_TYPE"
	CodeRange       = "ERR_OUT_OF_RANGE"
	CodeMemory      = "ERR_MEMORY_ALLOCATION_FAILED"
	CodeUnsupported = "ERR_NOT_SUPPORTED"
	CodeFailed      = "ERR_OPERATION_FAILED" // the default for errors of other types
)

// Errorf returns an *Error.
func Errorf(code, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// opErrorPanic is the panic value with which accessors end an operation.
type opErrorPanic struct{ error }

func (c *Call) abortWithError(code, format string, args ...any) {
	panic(opErrorPanic{Errorf(code, format, args...)})
}

func (c *Call) dispatch(request []byte) (result any, err error) {
	if c.opName, c.args, err = decodeRequest(request); err != nil {
		return nil, err
	}
	defer func() {
		switch p := recover().(type) {
		case nil:
		case opErrorPanic:
			err = p.error
		default:
			panic(p) // Host.Charge is unwinding the guest.
		}
	}()
	for _, table := range c.session.opTables {
		if op := table[c.opName]; op != nil {
			return op(c)
		}
	}
	return nil, Errorf(CodeUnsupported, "this node does not support the host operation %.64q: upgrade the node", c.opName)
}

// Context returns the context of the request.
func (c *Call) Context() context.Context { return c.session.host.Context }

// Charge deducts fuel, about one unit per nanosecond of work. It does not return if the request is out of fuel or time.
func (c *Call) Charge(fuel int) { c.session.host.Charge(fuel) }

// Await runs a function that blocks, and lets other guests compute meanwhile.
func (c *Call) Await(wait func()) { c.session.host.Await(wait) }

// Announce has the effect of returning an Event, for an operation that also has a result.
func (c *Call) Announce(e Event) { c.session.pendingEvent = e }

// AfterReply sets the function that is called once the host no longer holds the operation's result.
func (c *Call) AfterReply(done func()) { c.session.afterReply = done }

// Reserve counts memory against the guest's limit until the call returns.
func (c *Call) Reserve(bytes int) error {
	if err := c.session.Reserve(int64(bytes)); err != nil {
		return err
	}
	c.reservedBytes += int64(bytes)
	return nil
}

// Has reports whether an argument is present and not null.
func (c *Call) Has(i int) bool { return i < len(c.args) && c.args[i].tag != tagNull }

func (c *Call) typedArgPayload(i int, want valueTag, description string) []byte {
	if i >= len(c.args) || c.args[i].tag != want {
		c.abortWithError(CodeType, "%s: argument %d must be %s", c.opName, i+1, description)
	}
	return c.args[i].payload
}

// Bytes returns argument i, which must be a byte string or a string. A string is returned as UTF-8. The result is only
// valid during the call.
func (c *Call) Bytes(i int) []byte {
	if c.Has(i) && c.args[i].tag == tagString {
		return c.args[i].payload
	}
	return c.typedArgPayload(i, tagBytes, "a byte string")
}

// String returns argument i, which must be a string.
func (c *Call) String(i int) string { return string(c.typedArgPayload(i, tagString, "a string")) }

// Bool returns argument i, which must be a boolean. A missing argument is false.
func (c *Call) Bool(i int) bool {
	return c.Has(i) && c.typedArgPayload(i, tagBool, "a boolean")[0] != 0
}

// Float returns argument i, which must be a number.
func (c *Call) Float(i int) float64 {
	return math.Float64frombits(binary.LittleEndian.Uint64(c.typedArgPayload(i, tagNumber, "a number")))
}

// Int returns argument i, which must be an integer of at most 53 bits.
func (c *Call) Int(i int) int {
	f := c.Float(i)
	if f != math.Trunc(f) || math.Abs(f) > 1<<53 {
		c.abortWithError(CodeRange, "%s: argument %d must be an integer, got %v", c.opName, i+1, f)
	}
	return int(f)
}

// intArgInRange returns argument i, which must be an integer from low to high. Otherwise it ends the operation with an
// error, whose format receives low, high and the actual value.
func (c *Call) intArgInRange(i, low, high int, errorFormat string) int {
	n := c.Int(i)
	if n < low || n > high {
		c.abortWithError(CodeRange, errorFormat, low, high, n)
	}
	return n
}

// jsonFuelPerByte is the cost of decoding one byte of JSON.
const jsonFuelPerByte = 10

// JSON decodes argument i, an object or an array, into v.
func (c *Call) JSON(i int, v any) {
	b := c.typedArgPayload(i, tagJSON, "an object")
	c.Charge(jsonFuelPerByte * len(b))
	if err := json.Unmarshal(b, v); err != nil {
		c.abortWithError(CodeType, "%s: argument %d is invalid: %v", c.opName, i+1, err)
	}
}
