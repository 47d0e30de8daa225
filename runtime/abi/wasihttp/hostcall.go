package wasihttp

import (
	"context"
	"log/slog"
	"sync"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/intl"
	"github.com/perigee-edge/perigee/runtime/host/lambda"
)

const hostCallInterface = "perigee:engine/host"

// HostCallImport is the import through which Perigee's language engines reach the host services. It is not an API for
// other guests.
const HostCallImport = hostCallInterface + ".call"

// hostOpTables lists the tables of host operations that language engines can call.
var hostOpTables = []hostcall.Ops{adaptRequestOps(requestOps), hostcall.StandardOps, intl.Ops, lambda.Ops(clientProtocol), mailboxOps()}

// requestOps are the operations that act on the HTTP exchange or on the bundle.
var requestOps = map[string]func(*Call, *hostcall.Call) (any, error){
	"http.headers":      requestHeaders,
	"http.headerText":   requestHeaderText,
	"http.hasHeader":    hasRequestHeader,
	"http.header":       findRequestHeader,
	"http.headerFields": requestHeaderFields,
	"http.text":         readSmallRequestBody,
	"http.firstMessage": readFirstMessage,
	"http.length":       requestBodyLength,
	"http.respond":      respond,
	"http.respondText":  respondText,
	"http.lastMessage":  respondWithMessage,
	"http.write":        writeBody,
	"http.end":          endBody,
	"http.abort":        abortResponse,
	"http.failed":       reportFailure,
	"http.readable":     bodyReadable,
	"http.read":         readBody,
	"http.linger":       continueInBackground,
	"http.fetch":        startFetch,
	"http.writable":     uploadWritable,
	"http.forward":      forwardRequestBody,
	"http.answered":     fetchResponseReady,
	"http.response":     fetchResponse,
	"http.call":         startServiceCall,
	"http.reply":        takeServiceReply,
	"http.replyText":    takeReplyText,
	"http.exchange":     exchangeWithService,
	"http.postText":     postText,
	"http.takeText":     takeResponseText,
	"http.getValue":     getValue,
	"http.takeValue":    takeValue,
	"http.close":        closeFetch,
	"start.lingers":     declareBackgroundWork,
	"start.utf8Headers": declareUTF8Headers,
	"start.phase":       endStartPhase,
	"start.module":      beginModule,
	"start.deferred":    deferStartup,
	"start.timer":       noteStartupTimer,
	"http.lostTimers":   noteLostTimers,
	"start.warn":        addStartWarning,
	"start.settings":    startSettings,
	"start.preload":     describePreload,
	"start.discard":     discardPreload,
	"start.warmPaths":   warmPaths,
	"start.warmUp":      beginWarmUpRequest,
	"start.staticFile":  readStaticFile,
	"start.prime":       requestPriming,
	"start.clockReads":  countClockReads,
	"start.immortalize": immortalizeObjects,
	"start.resident":    declareResident,
	"start.outlives":    declareOutliving,
	"start.watches":     declareWatching,
	"http.stop":         stopAbandonedRequest,
	"http.gone":         clientIsGone,
	"http.watch":        watchClient,
	"start.command":     acceptCommand,
	"command.write":     writeCommandOutput,
	"command.exit":      exitCommand,
	"instance.resume":   describeResumedRequest,
	"instance.crowded":  isCollectionDue,
	"instance.rejected": watchRejections,
	"http.head":         requestHead,
	"http.send":         sendResponsePart,
	"sql.files":         listDatabases,
	"sql.intent":        setDatabaseIntent,
	"sql.error":         takeDatabaseError,
	"sql.warmUp":        beginDatabaseWarmUp,
	"sockets.changed":   socketsChanged,
}

// The engine exchanges frames with the host through one fixed buffer in its memory. Most calls consist of
// frameStepExecute alone. The other steps transfer frames that are larger than the buffer.
const (
	frameStepExecute       = iota // The buffer holds the last part of the request. It receives the first part of the reply.
	frameStepBeginRequest         // A large request follows. The length is its total size.
	frameStepAppendRequest        // The buffer holds the next part of the request.
	frameStepReadReply            // The buffer receives the next part of the reply.

	frameBufferBytes = 64 << 10
)

// bytesPerFuel converts fuel to the bytes that Exchange.Pay counts.
const bytesPerFuel = 8

// hostCallState holds the session and the partly transferred frames of one request's host calls.
type hostCallState struct {
	session     *hostcall.Session
	request     *[]byte // the received parts of a large request, or nil
	requestSize int     // the announced size of the large request
	requestErr  error   // the error for which the large request is being discarded
	reply       []byte  // the part of the reply that the guest has not read yet

	nextTimer pollable // replaces the next timer like the event of an operation, or nil
}

// requestBuffers recycles buffers of up to maxPooledRequestBytes, because allocating one costs as much as hashing it.
var requestBuffers = sync.Pool{New: func() any { return new([]byte) }}

const maxPooledRequestBytes = 2 << 20

// hostCall implements call(step, address of the frame buffer, length). It returns the number of bytes put into the
// buffer.
func hostCall(c *Call, p []uint64) {
	h, step, length := c.hostCallState(), p[0], int(p[2])
	window := c.Room(c.mod, uint32(p[1]), frameBufferBytes)
	if step > frameStepReadReply || (step != frameStepBeginRequest && length > frameBufferBytes) {
		c.Trap("invalid host call: transfer step %d is unknown or its length of %d bytes is out of range", step, length)
	}
	switch step {
	case frameStepBeginRequest:
		c.Pay(min(length, hostcall.MaxFrame))
		h.beginRequest(length)
	case frameStepAppendRequest:
		h.appendRequestPart(window[:length])
	case frameStepExecute:
		h.reply = h.executeRequest(window[:length])
	}
	n := copy(window, h.reply)
	if h.reply = h.reply[n:]; len(h.reply) == 0 {
		h.reply = nil
		h.session.EndReply()
	}
	p[0] = uint64(n)
}

// adaptRequestOps adapts operations that need the Call, which they find in their context.
func adaptRequestOps(ops map[string]func(*Call, *hostcall.Call) (any, error)) hostcall.Ops {
	adapted := hostcall.Ops{}
	for name, op := range ops {
		adapted[name] = func(call *hostcall.Call) (any, error) {
			return op(call.Context().Value(callContextKey{}).(*Call), call)
		}
	}
	return adapted
}

// clientProtocol returns the major HTTP version of the request that a host call belongs to.
func clientProtocol(ctx context.Context) int {
	return ctx.Value(callContextKey{}).(*Call).Request.ProtoMajor
}

// reportFailure implements http.failed(), with which a program reports an uncaught exception whose status is not 500.
func reportFailure(c *Call, _ *hostcall.Call) (any, error) {
	c.Log.MarkFailed()
	return nil, nil
}

func (c *Call) hostCallState() *hostCallState {
	if c.hostCalls == nil {
		c.hostCalls = &hostCallState{session: c.newSession()}
	}
	return c.hostCalls
}

func (c *Call) newSession() *hostcall.Session {
	if o := c.config.Object; o != nil {
		return hostcall.NewSession(c.sessionHost(), append([]hostcall.Ops{objectOps(o)}, hostOpTables...)...)
	}
	return hostcall.NewSession(c.sessionHost(), hostOpTables...)
}

func (c *Call) sessionHost() hostcall.Host {
	return hostcall.Host{
		Context:     c.ctx,
		MemoryLimit: c.config.MemoryLimit,
		Await:       c.Await,
		Connect:     c.config.Connect,
		Resolve:     c.config.Resolve,
		Charge: func(fuel int) {
			if c.ctx.Err() != nil {
				c.Fail(context.Cause(c.ctx))
			}
			c.Pay(fuel * bytesPerFuel)
		},
		ReserveMemory: func(bytes int64) bool { return c.config.Temp != nil && c.config.Temp(bytes) },
		Random:        c.recordSecureDraw,
		OnOpen:        c.config.OnOpen,
		ExtraOpen:     c.config.ExtraOpen,
		Warn:          func(text string) { c.Log.Line(slog.LevelWarn, []byte(text)) },
	}
}

func (h *hostCallState) beginRequest(size int) {
	h.discardRequest()
	h.reply = nil
	if size > hostcall.MaxFrame {
		h.requestErr = hostcall.ErrTooLarge
		return
	}
	if h.requestErr = h.session.Reserve(int64(size)); h.requestErr != nil {
		return
	}
	h.request, h.requestSize = requestBuffers.Get().(*[]byte), size
	if cap(*h.request) < size {
		*h.request = make([]byte, 0, size)
	}
}

func (h *hostCallState) appendRequestPart(part []byte) {
	switch {
	case h.requestErr != nil:
	case h.request == nil || len(*h.request)+len(part) > h.requestSize:
		h.requestErr = hostcall.Errorf(hostcall.CodeType, "the host call's request frame exceeds its declared size")
	default:
		*h.request = append(*h.request, part...)
	}
}

func (h *hostCallState) executeRequest(last []byte) []byte {
	if h.request == nil && h.requestErr == nil {
		return h.session.Call(last)
	}
	defer h.discardRequest()
	h.appendRequestPart(last)
	if h.requestErr != nil {
		return hostcall.ErrorReply(h.requestErr)
	}
	return h.session.Call(*h.request)
}

func (h *hostCallState) discardRequest() {
	if h.request != nil && cap(*h.request) <= maxPooledRequestBytes {
		*h.request = (*h.request)[:0]
		requestBuffers.Put(h.request)
	}
	h.session.Release(int64(h.requestSize))
	h.request, h.requestSize, h.requestErr = nil, 0, nil
}

// takeHostEvent returns a pollable for the event that the last host operation returned, or nil. The engine can only add
// timers to its event loop, so a program waits for an event by calling the operation and then setting a timer.
func (c *Call) takeHostEvent() pollable {
	if c.hostCalls == nil {
		return nil
	}
	if p := c.hostCalls.nextTimer; p != nil {
		c.hostCalls.nextTimer = nil
		return p
	}
	check := c.hostCalls.session.TakeEvent()
	if check == nil {
		return nil
	}
	return func() pollEvent { return pollEvent{recheck: check()} }
}
