package deploy

import (
	"errors"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/process"
)

// headerStartOutput carries the output of a program that failed to start from a replica to the deploying node.
const (
	headerStartOutput   = "Perigee-Start-Output"
	maxStartOutputBytes = 4 << 10
)

// StartOutput returns the output of the program if a deploy failed because the program did not start, and otherwise "".
func StartOutput(err error) string {
	if remote, ok := errors.AsType[*admin.StartError](err); ok {
		return remote.Output
	}
	if refused, ok := errors.AsType[*runtime.ErrRefused](err); ok && refused.Rule == "start" {
		return refused.Detail[:min(len(refused.Detail), maxStartOutputBytes)]
	}
	output := process.StartOutput(err)
	return output[:min(len(output), maxStartOutputBytes)]
}

func setStartOutput(h http.Header, err error) {
	if output := StartOutput(err); output != "" {
		h.Set(headerStartOutput, url.QueryEscape(output))
	}
}

// peerError returns the error in a replica's response.
func peerError(resp *http.Response) error {
	err := errors.New(peercall.ErrorText(resp.Body))
	if output, _ := url.QueryUnescape(resp.Header.Get(headerStartOutput)); output != "" { // it is empty if it is invalid
		return &admin.StartError{Err: err, Output: output}
	}
	return err
}
