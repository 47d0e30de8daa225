package admin

// StartError is the error of a deploy whose program failed while it started, for example by throwing at its top level.
type StartError struct {
	Err    error
	Output string // the text that the program printed, such as a stack trace
}

func (e *StartError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e *StartError) Unwrap() error { return e.Err }
