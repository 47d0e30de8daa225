package wasihttp

import (
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// A standalone component ends its response by finishing the body, and whatever it does afterwards is background work.
// Programs in an engine say so themselves; see enginebackground.go.

// readAheadTimeout is how long a finished response waits for the rest of a small request body.
const readAheadTimeout = 20 * time.Millisecond

// endResponse delivers a finished response while the handler keeps running.
func (c *Call) endResponse() {
	if !c.config.Standalone || !c.config.Lingers {
		return
	}
	c.abortIfCanceled()
	c.databaseFiles.BeforeOutput()

	deadline := time.Now().Add(readAheadTimeout)
	for e := c.readAhead(); e.done != nil && time.Now().Before(deadline); e = c.readAhead() {
		c.awaitRead(e, deadline)
	}
	if !c.needsClient() {
		c.Linger(true)
		return
	}

	// Releasing the connection would cut off an upload that the handler may still read.
	c.Linger(false)
	c.Await(func() {
		c.Must(c.Answer.Finish())
		c.Must(c.Answer.Flush())
	})
	c.Answer.Leave()
	c.upload.holdsClient = true
	c.startJob(c.readAhead, func() bool {
		done := c.readAhead().done == nil
		c.releaseClientAfterUpload()
		return done
	})
}

// abortResponse ends a response whose body has failed, while the handler keeps running.
func (c *Call) abortResponse() {
	if !c.config.Standalone {
		return
	}

	detail := "the handler dropped the response body without finishing it"
	if cause := c.responseBody.failure; cause != nil {
		detail = "the response body failed: " + cause.Error()
	}
	c.bodyError = &abi.GuestError{Kind: abi.BadResponse, Detail: detail}
	if c.FailResponse != nil {
		c.FailResponse(c.bodyError)
	}
}

// clientUpload is the state of the request body that the guest reads through wasi:http.
type clientUpload struct {
	reader        *asyncBodyReader // nil until it is needed
	retainedBytes int              // how much readAhead has kept
	dropped       bool             // the guest can no longer read the body
	holdsClient   bool             // the response was sent, but the connection is kept for the body
}

// needsClient reports whether the guest may still read a part of the request body that has not arrived.
func (c *Call) needsClient() bool {
	if c.upload.dropped || c.Request.Body == nil || c.Request.Body == http.NoBody {
		return false
	}
	s := c.upload.reader
	return s == nil || s.readInProgress() || s.err == nil
}

// readAhead moves a small request body into memory as it arrives. It returns the event of its pending read, or the zero
// event if no more can or must be kept.
func (c *Call) readAhead() pollEvent {
	for c.needsClient() && c.Request.ContentLength <= maxRetainedBodyBytes && c.upload.retainedBytes <= maxRetainedBodyBytes {
		s := c.clientReader()
		if e := s.fill(); e.done != nil {
			return e
		}
		c.upload.retainedBytes += len(s.buf)
		s.readAhead, s.buf = c.Keep(s.readAhead, s.buf), nil
	}
	return pollEvent{}
}

// releaseClientAfterUpload releases a connection that endResponse has kept, if the guest no longer needs it.
func (c *Call) releaseClientAfterUpload() {
	if c.upload.holdsClient && !c.needsClient() {
		c.upload.holdsClient = false
		c.Linger(true)
	}
}

// releaseClientAfterFailure keeps a handler's failure from aborting a response that endResponse has sent.
func (c *Call) releaseClientAfterFailure() (err error) {
	defer recoverAbort(&err)
	c.upload.dropped = true
	c.releaseClientAfterUpload()
	return nil
}
