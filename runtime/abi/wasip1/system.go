package wasip1

import (
	"context"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// Config describes a guest's WASI environment for one request.
type Config struct {
	Args   []string  // the first is the program's name
	Env    []string  // NAME=value
	Files  fs.FS     // mounted read-only at "/"; nil means no file system
	Stdin  io.Reader // nil means EOF; a blocked read must return when the request is canceled
	Stdout io.Writer // nil discards the output. Write must not retain its argument
	Stderr io.Writer // nil discards the output

	// Sleep blocks for d or until wake, which may be nil, fires. It implements all guest sleeps and should panic to
	// unwind the guest when the request is canceled. The default ignores cancellation.
	Sleep func(d time.Duration, wake <-chan struct{})

	// Connect starts connecting to "host:port". The socket is closed with its descriptor or the System. If nil, sockets
	// are unavailable.
	Connect func(address string) *tcp.Socket

	// ClientGone returns a channel that is closed when the client disconnects, for the descriptor clientFD. Sleep must also
	// return at that moment if it has a wake channel. If the function or its result is nil, there is no such descriptor.
	ClientGone func() <-chan struct{}

	// Requests adds descriptors that stand for outbound HTTP requests, and can only be polled. It may be nil.
	Requests interface {
		Poll(fd uint32, write bool) (ready, exists bool)
		Wake() <-chan struct{} // the same channel as that of the sockets
	}

	// Check is called before each host function and periodically during long ones. It panics to unwind the guest when
	// the request is canceled. It may be nil.
	Check func()

	// Charge deducts fuel for bytes that a host function processed. It may be nil.
	Charge func(bytes int)

	// Temp reserves memory for files in /tmp until the request finishes, and reports whether it succeeded. There is no
	// writable /tmp if Temp is nil or Files contains a tmp entry.
	Temp func(bytes int64) bool

	// Random and Clock are optional callbacks for when the guest reads random bytes or the wall clock.
	Random func(ptr, n uint32)
	Clock  func()

	// Paused is how far the guest's monotonic clock is behind the process's.
	Paused time.Duration

	// OmitMonotonic is asked if the guest reads the monotonic clock directly after the wall clock, as Go's time.Now does. If it
	// returns true, the reading is 0, which Go takes for none. It may be nil.
	OmitMonotonic func() bool

	// MaxOpens is how many descriptors may be open at once, the standard ones included. 0 means 1024.
	MaxOpens int
}

const (
	defaultMaxOpenFDs        = 1024
	maxFileLookupsPerRequest = 10_000 // accesses to Files per request, which cost host CPU and memory
	numStandardFDs           = 4      // the three standard streams and the directory "/"
)

// System holds a guest's WASI state. It serves one request at a time and is not safe for concurrent use.
type System struct {
	config          Config
	fds             []*descriptor // indexed by descriptor number; nil if closed
	fileLookupCount int           // file system accesses so far in this request
	symlinkFS       fs.ReadLinkFS // Files, if it has symbolic links
	dirListingCache map[string][]dirEntry
	tempDir         *tempdir.Dir           // nil without a writable /tmp
	sockets         map[uint32]*descriptor // keyed by descriptor number
	lastSocketFD    uint32
	calls           io.ReadWriter   // see SetCalls
	onOpen          func(full bool) // see OnOpen

	standardFDs   [numStandardFDs]descriptor
	inlineFDTable [2 * numStandardFDs]*descriptor

	pollsOneSource bool // see PollsOneSource
	monotonicReads int
	afterWallClock bool // the last clock that the guest has read is the wall clock, with the precision that time.Now asks for
}

// New returns a System with only the standard descriptors open.
func New(c Config) *System {
	s := new(System)
	s.Reset(c)
	return s
}

// SetEnv replaces Config.Env, before the guest has read it.
func (s *System) SetEnv(env []string) { s.config.Env = dropStringsWithNUL(env) }

// Reset closes all descriptors and reinitializes s for the next request.
func (s *System) Reset(c Config) {
	s.Close()
	c.Args, c.Env = dropStringsWithNUL(c.Args), dropStringsWithNUL(c.Env)
	if c.MaxOpens == 0 {
		c.MaxOpens = defaultMaxOpenFDs
	}
	if c.Sleep == nil {
		c.Sleep = defaultSleep
	}
	if c.Charge == nil {
		c.Charge = func(int) {}
	}
	if c.Random == nil {
		c.Random = func(uint32, uint32) {}
	}
	if c.Clock == nil {
		c.Clock = func() {}
	}
	*s = System{config: c, standardFDs: initialDescriptors(c.Files != nil)}
	s.symlinkFS, _ = c.Files.(fs.ReadLinkFS)
	s.fds = s.inlineFDTable[:0]
	for i := range s.standardFDs {
		if s.standardFDs[i].kind != kindClosed {
			s.fds = append(s.fds, &s.standardFDs[i])
		}
	}
}

func defaultSleep(d time.Duration, wake <-chan struct{}) {
	select {
	case <-time.After(d):
	case <-wake:
	}
}

// initTempDir creates /tmp on the first file system access.
func (s *System) initTempDir() {
	if s.config.Temp != nil && s.config.Files != nil {
		s.tempDir = tempdir.Beside(s.config.Files, s.config.Temp)
		s.config.Temp = nil
	}
}

// initialDescriptors is the table of descriptors that a guest starts with.
func initialDescriptors(files bool) [numStandardFDs]descriptor {
	t := [numStandardFDs]descriptor{
		{kind: kindStdin, rights: streamRights | rightRead},
		{kind: kindStdout, rights: streamRights | rightWrite},
		{kind: kindStderr, rights: streamRights | rightWrite},
	}
	if files {
		t[3] = descriptor{kind: kindDirectory, path: ".", preopen: true, rights: dirRights, inheritingRights: rightsAll}
	}
	return t
}

// Close closes the guest's files and sockets. The guest must not run afterwards.
func (s *System) Close() {
	for i, d := range s.fds {
		if d != nil && d.file != nil {
			_ = d.file.Close()
		}
		s.fds[i] = nil
	}
	s.fds = s.fds[:0]
	for fd := range s.sockets {
		s.closeFD(fd)
	}
}

// Pristine reports whether the descriptors and /tmp are in their initial state, so that a memory snapshot of the guest
// can run with another System.
func (s *System) Pristine() bool {
	if s.tempDir.Used() || len(s.sockets) > 0 {
		return false
	}
	want := initialDescriptors(s.config.Files != nil)
	n := 0
	for i, d := range s.fds {
		switch {
		case d == nil:
		case i >= numStandardFDs || d != &s.standardFDs[i] || *d != want[i]:
			return false
		default:
			n++
		}
	}
	if s.config.Files == nil {
		return n == numStandardFDs-1
	}
	return n == numStandardFDs
}

type systemContextKey struct{}

// Context returns a context that carries s to the host functions. Use it for all guest calls, including an
// instantiation that runs start functions.
func (s *System) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, systemContextKey{}, s)
}

// abortIfCanceled aborts the guest if its request was canceled or has timed out.
func (s *System) abortIfCanceled() {
	if s.config.Check != nil {
		s.config.Check()
	}
}

// dropStringsWithNUL omits strings that contain a NUL byte, because guests receive them as C strings.
func dropStringsWithNUL(list []string) []string {
	for i, text := range list {
		if strings.IndexByte(text, 0) < 0 {
			continue
		}
		out := append([]string(nil), list[:i]...)
		for _, text := range list[i+1:] {
			if strings.IndexByte(text, 0) < 0 {
				out = append(out, text)
			}
		}
		return out
	}
	return list
}
