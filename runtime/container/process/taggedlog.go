package process

import (
	"bytes"
	"log/slog"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

// maxTaggedLineBytes is more than the log keeps of a line.
const maxTaggedLineBytes = 8 << 10

// traceSeparator precedes the trace ID in the tag of a sampled request, whose lines may arrive after it has ended.
const traceSeparator = "_"

// missingActorRemark follows the exception of a script that fails to load. It concerns the node's class, not the program.
const missingActorRemark = `A DurableObjectNamespace in the config referenced the class "Host"`

var (
	// requestTag begins each line that a request has written (js/v8/console.ts).
	requestTag = regexp.MustCompile(`^\x1e([\w-]{1,64}) `)

	// startupRemark matches what workerd says at every start: its address, and the flags that the compatibility date implies.
	startupRemark = regexp.MustCompile(`^(Listening on \S*(127\.0\.0\.1|unix):\d+|service \w+: The compatibility flag .* does not need to be specified)`)
)

// taggedStream is an output stream of a process with an Attribution.
type taggedStream struct {
	outputStream
	line []byte // its unterminated last line
}

func (s *taggedStream) Write(p []byte) (int, error) {
	o := s.output
	o.mu.Lock()
	defer o.mu.Unlock()
	defer o.setRequestLocked("", "")
	o.log.Renew()

	for part := range bytes.Lines(p) {
		part, isComplete := bytes.CutSuffix(part, []byte("\n"))
		s.line = append(s.line, part[:min(len(part), maxTaggedLineBytes-len(s.line))]...)
		if isComplete {
			s.logLocked(s.line)
			s.line = s.line[:0]
		}
	}
	return len(p), nil
}

func (s *taggedStream) logLocked(line []byte) {
	if startupRemark.Match(line) || bytes.Contains(line, []byte(missingActorRemark)) {
		return
	}

	request := ""
	if tag := requestTag.FindSubmatch(line); tag != nil {
		request, line = string(tag[1]), line[len(tag[0]):]
	}
	if workerd.IsHostFrame(line) {
		return
	}

	id, trace, _ := strings.Cut(request, traceSeparator)
	s.output.setRequestLocked(id, trace)
	_, _ = s.lines.Write(append(line, '\n')) // it never fails
}

// logFailedCall shows the author an error that the program may swallow, such as a denied destination. caller may be nil.
func (a *attribution) logFailedCall(caller *run, err error) {
	o := a.instance.output
	o.mu.Lock()
	defer o.mu.Unlock()
	defer o.setRequestLocked("", "")
	o.log.Renew()

	if caller != nil {
		id, trace, _ := strings.Cut(caller.logTag, traceSeparator)
		o.setRequestLocked(id, trace)
	}
	o.log.Line(slog.LevelWarn, []byte("outbound: "+err.Error()))
}
