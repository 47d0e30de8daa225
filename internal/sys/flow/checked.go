package flow

import "io"

// CheckedReader returns a reader that calls check after each read from r. If check fails, its error replaces the result of
// that read. A long stream thus ends as soon as the conditions under which it began no longer hold. check may block.
func CheckedReader(r io.Reader, check func() error) io.Reader { return checkedReader{r, check} }

// CheckedBody is CheckedReader for the body of a request or a response.
func CheckedBody(body io.ReadCloser, check func() error) io.ReadCloser {
	return checkedBody{checkedReader{body, check}, body}
}

type checkedReader struct {
	source io.Reader
	check  func() error
}

type checkedBody struct {
	checkedReader
	io.Closer
}

func (r checkedReader) Read(p []byte) (int, error) {
	n, err := r.source.Read(p)
	if err := r.check(); err != nil {
		return 0, err
	}
	return n, err
}
