package edgeproxy

import (
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Headers of a request forwarded between nodes (a hop) and of its response. The package comment describes each one.
const (
	headerHopFunction        = "Perigee-Hop-Function"
	headerHopRevision        = "Perigee-Hop-Revision"
	headerHopEntry           = "Perigee-Hop-Entry"
	headerHopRegion          = "Perigee-Hop-Region"
	headerHopClient          = "Perigee-Hop-Client"
	headerHopCountry         = "Perigee-Hop-Country"
	headerHopCaller          = "Perigee-Hop-Caller"
	headerHopProto           = "Perigee-Hop-Proto"
	headerHopVersion         = "Perigee-Hop-Version"
	headerHopID              = "Perigee-Hop-Id"
	headerHopTimeout         = "Perigee-Hop-Timeout"
	headerHopPath            = "Perigee-Hop-Path"
	headerHopCold            = "Perigee-Hop-Cold"
	headerHopLastCandidate   = "Perigee-Hop-Alone"
	headerHopDepth           = "Perigee-Hop-Depth"
	headerHopCallingFunction = "Perigee-Hop-From"
	headerHopPassthrough     = "Perigee-Hop-Pass"
	headerHopUpgrade         = "Perigee-Hop-Upgrade"
	headerHopTrigger         = "Perigee-Hop-Trigger"
	headerHopAuthorized      = "Perigee-Hop-Authorized"
	headerHopLoggedIn        = "Perigee-Hop-Login"
	headerHopReplayedFrom    = "Perigee-Hop-Replayed"
	headerHopDatabase        = "Perigee-Hop-Database"
	headerHopLocated         = "Perigee-Hop-Located"
	headerHopJurisdiction    = "Perigee-Hop-Within"
	headerHopVote            = "Perigee-Hop-Vote"
	headerHopBookmarks       = "Perigee-Hop-Bookmarks"
	headerHopLateFaults      = "Perigee-Hop-Late"

	headerHopStartKind     = "Perigee-Hop-Start"
	headerHopFuel          = "Perigee-Hop-Fuel"
	headerHopRunTime       = "Perigee-Hop-Run" // microseconds until the response header was written
	headerHopParts         = "Perigee-Hop-Parts"
	headerHopPublicFile    = "Perigee-Hop-File"
	headerHopRefused       = "Perigee-Hop-Refused"
	headerHopFault         = "Perigee-Hop-Fault"
	headerHopDetail        = "Perigee-Hop-Detail"
	headerHopPrivateDetail = "Perigee-Hop-Private"
	headerHopException     = "Perigee-Hop-Exception"
	headerHopLimit         = "Perigee-Hop-Limit"
)

// faultInternal means that the worker node failed, rather than the guest.
const faultInternal = "internal"

const (
	maxVisitedNodes     = 8       // nodes in a hop's path; a request normally visits two
	maxFaultDetailBytes = 512     // maximum length of a failure description, in bytes
	maxExceptionBytes   = 2 << 10 // leaves room for the advice that a worker appends
	requestIDDigits     = 16      // hexadecimal digits in a 64-bit request ID
)

// requestMeta is the request metadata that is available on whichever node runs the function.
type requestMeta struct {
	id           string
	entryRegion  perigee.Region
	clientIP     string         // IP address; "" = not known
	country      string         // where the client is: ISO 3166-1 alpha-2; "" = not known
	clientRegion perigee.Region // the client's region; defaults to the entry region
	scheme       string         // "https" or "http"
	httpVersion  string         // "HTTP/1.1" and the like, as http.Request.Proto
	triggerKind  string         // kind of trigger that sent the request, such as "cron"; "" for other requests
	authorized   bool           // sent by a user whose key covers the function
	loggedIn     bool           // the gateway has checked the function's password
	replayedFrom perigee.Region // where the function asked for a replay; "" if it has not
	database     string         // the database for which the node was chosen, such as tenants/acme; "" = none
	located      bool           // the database exists
	jurisdiction string         // the group of regions to which that database confines the request; "" = none
	subdomain    string         // see Desired.CutSubdomain; a worker derives it from the host
}

// hopMeta is the metadata that the entry node sends to the worker with a request.
type hopMeta struct {
	requestMeta
	function            string
	revision            perigee.RevisionID
	entryNode           perigee.NodeID
	timeout             time.Duration // time left for the request; 0 means no timeout
	visitedNodes        []perigee.NodeID
	allowColdStart      bool
	isLastCandidateNode bool   // the gateway tries no other node if this worker is overloaded
	callDepth           int    // depth of nested function-to-function calls; 0 for a client request
	callingFunction     string // name of the function that made the request; "" for a client request
	upgradeProtocol     string // protocolWebSocket, or "" = none
	vote                string // see Config.Vote; "" = none
	bookmarks           string // see bookmark.Set.Format; "" if the entry node has no use for them
}

// writeHeaders adds the metadata to the headers of a forwarded request, replacing those of an earlier attempt.
func (m *hopMeta) writeHeaders(h http.Header) {
	values := make([]string, 0, 18) // one allocation for all values
	set := func(name, value string) {
		values = append(values, value)
		h[name] = values[len(values)-1 : len(values) : len(values)]
	}

	set(headerHopFunction, m.function)
	set(headerHopRevision, string(m.revision))
	set(headerHopEntry, string(m.entryNode))
	set(headerHopRegion, string(m.entryRegion))
	set(headerHopProto, m.scheme)
	delete(h, headerHopVersion)
	if m.httpVersion != "" {
		set(headerHopVersion, m.httpVersion)
	}
	set(headerHopID, m.id)

	// Not every optional header is deleted here. newHopAttempt has already dropped all internal headers.
	if m.clientIP != "" {
		set(headerHopClient, m.clientIP)
	}
	delete(h, headerHopCountry)
	if m.country != "" {
		set(headerHopCountry, m.country)
	}
	delete(h, headerHopCaller)
	if m.clientRegion != "" {
		set(headerHopCaller, string(m.clientRegion))
	}

	delete(h, headerHopTimeout)
	if m.timeout > 0 {
		// The parser rejects 0, so less than a millisecond is rounded up.
		set(headerHopTimeout, strconv.FormatInt(max(1, m.timeout.Milliseconds()), 10))
	}
	delete(h, headerHopCold)
	if m.allowColdStart {
		set(headerHopCold, "1")
	}
	delete(h, headerHopLastCandidate)
	if m.isLastCandidateNode {
		set(headerHopLastCandidate, "1")
	}

	delete(h, headerHopDepth)
	if m.callDepth > 0 {
		set(headerHopDepth, strconv.Itoa(m.callDepth))
	}
	delete(h, headerHopCallingFunction)
	if m.callingFunction != "" {
		set(headerHopCallingFunction, m.callingFunction)
	}

	delete(h, headerHopUpgrade)
	if m.upgradeProtocol != "" {
		set(headerHopUpgrade, m.upgradeProtocol)
	}
	delete(h, headerHopTrigger)
	if m.triggerKind != "" {
		set(headerHopTrigger, m.triggerKind)
	}
	delete(h, headerHopAuthorized)
	if m.authorized {
		set(headerHopAuthorized, "1")
	}
	if m.loggedIn {
		set(headerHopLoggedIn, "1")
	}
	set(headerHopLateFaults, "1")
	if m.replayedFrom != "" {
		set(headerHopReplayedFrom, string(m.replayedFrom))
	}
	if m.database != "" {
		set(headerHopDatabase, m.database)
	}
	if m.located {
		set(headerHopLocated, "1")
	}
	if m.jurisdiction != "" {
		set(headerHopJurisdiction, m.jurisdiction)
	}

	delete(h, headerHopVote)
	if m.vote != "" { // the entry node's vote spares the primary a round trip to confirm its leadership
		set(headerHopVote, m.vote)
	}
	delete(h, headerHopBookmarks)
	if m.bookmarks != "" { // the writes that the request's reads must see
		set(headerHopBookmarks, m.bookmarks)
	}

	path := make([]string, len(m.visitedNodes))
	for i, id := range m.visitedNodes {
		path[i] = string(id)
	}
	set(headerHopPath, strings.Join(path, ","))
}

// parseHopMeta parses hop metadata. It is strict, because only nodes generate these headers.
func parseHopMeta(h http.Header) (hopMeta, error) {
	var m hopMeta
	p := hopHeaderParser{h: h}
	m.function = p.dnsLabelValue(headerHopFunction, true)
	m.revision = perigee.RevisionID(p.hexValue(headerHopRevision, 64))
	m.entryNode = perigee.NodeID(p.dnsLabelValue(headerHopEntry, true))
	m.entryRegion = perigee.Region(p.dnsLabelValue(headerHopRegion, true))
	m.id = p.hexValue(headerHopID, requestIDDigits)

	m.clientIP = p.singleValue(headerHopClient, false)
	if m.clientIP != "" {
		if _, err := netip.ParseAddr(m.clientIP); err != nil {
			p.fail(headerHopClient, "the header value is not an IP address")
		}
	}
	if m.country = p.singleValue(headerHopCountry, false); m.country != "" && !isCountryCode(m.country) {
		p.fail(headerHopCountry, "the header value is not a country code")
	}
	if m.clientRegion = perigee.Region(p.dnsLabelValue(headerHopCaller, false)); m.clientRegion == "" {
		m.clientRegion = m.entryRegion
	}

	if m.scheme = p.singleValue(headerHopProto, true); m.scheme != "https" && m.scheme != "http" {
		p.fail(headerHopProto, `the scheme is neither "https" nor "http"`)
	}
	if m.httpVersion = p.singleValue(headerHopVersion, false); m.httpVersion != "" {
		if _, _, ok := http.ParseHTTPVersion(m.httpVersion); !ok {
			p.fail(headerHopVersion, "the header value is not an HTTP version")
		}
	}

	if t := p.singleValue(headerHopTimeout, false); t != "" {
		// With 40 bits, the conversion to nanoseconds cannot overflow.
		ms, err := strconv.ParseUint(t, 10, 40)
		if err != nil || ms == 0 {
			p.fail(headerHopTimeout, "the timeout is not a positive number of milliseconds")
		}
		m.timeout = time.Duration(ms) * time.Millisecond
	}
	m.allowColdStart, m.isLastCandidateNode = p.boolValue(headerHopCold), p.boolValue(headerHopLastCandidate)

	if d := p.singleValue(headerHopDepth, false); d != "" {
		// MaxDepth is below 10, so a valid depth has one digit.
		if m.callDepth = int(d[0] - '0'); len(d) != 1 || m.callDepth < 1 || m.callDepth > perigee.MaxDepth {
			p.fail(headerHopDepth, "the header value is not a valid call depth")
		}
	}
	m.callingFunction = p.dnsLabelValue(headerHopCallingFunction, false)

	if m.upgradeProtocol = p.singleValue(headerHopUpgrade, false); m.upgradeProtocol != "" && m.upgradeProtocol != protocolWebSocket {
		p.fail(headerHopUpgrade, `the upgrade protocol is not "websocket"`)
	}
	m.triggerKind = p.dnsLabelValue(headerHopTrigger, false)
	m.authorized = p.boolValue(headerHopAuthorized)
	m.loggedIn = p.boolValue(headerHopLoggedIn)
	m.replayedFrom = perigee.Region(p.dnsLabelValue(headerHopReplayedFrom, false))
	m.database = p.singleValue(headerHopDatabase, false)
	m.located = p.boolValue(headerHopLocated)
	m.jurisdiction = p.dnsLabelValue(headerHopJurisdiction, false)

	m.vote = p.singleValue(headerHopVote, false)
	m.bookmarks = p.singleValue(headerHopBookmarks, false)
	m.visitedNodes = p.nodeList(headerHopPath)
	return m, p.err
}

func isCountryCode(s string) bool {
	isUpper := func(c byte) bool { return c >= 'A' && c <= 'Z' }
	return len(s) == 2 && isUpper(s[0]) && isUpper(s[1])
}

// hopHeaderParser parses hop headers and remembers the first error.
type hopHeaderParser struct {
	h   http.Header
	err error
}

func (p *hopHeaderParser) fail(name, why string) {
	if p.err == nil {
		p.err = fmt.Errorf("invalid forwarded request: header %s: %s: %.80q", name, why, p.h[name])
	}
}

func (p *hopHeaderParser) singleValue(name string, required bool) string {
	v := p.h[name]
	switch {
	case len(v) > 1:
		p.fail(name, "the header occurs more than once")
		return ""
	case len(v) == 0 && required:
		p.fail(name, "the header is missing")
		return ""
	case len(v) == 0:
		return ""
	}
	if v[0] == "" {
		p.fail(name, "the header is empty")
	}
	return v[0]
}

func (p *hopHeaderParser) boolValue(name string) bool {
	s := p.singleValue(name, false)
	if s != "" && s != "1" {
		p.fail(name, `the header value is not "1"`)
	}
	return s == "1"
}

func (p *hopHeaderParser) dnsLabelValue(name string, required bool) string {
	s := p.singleValue(name, required)
	if s != "" && perigee.CheckLabel(s) != nil {
		p.fail(name, "the header value is not a valid name")
	}
	return s
}

func (p *hopHeaderParser) hexValue(name string, maxLen int) string {
	s := p.singleValue(name, true)
	for i := range len(s) {
		if c := s[i]; !isDigit(c) && (c < 'a' || c > 'f') {
			p.fail(name, "the header value is not lowercase hexadecimal")
			break
		}
	}
	if len(s) > maxLen {
		p.fail(name, "the header value is too long")
	}
	return s
}

func (p *hopHeaderParser) nodeList(name string) []perigee.NodeID {
	s := p.singleValue(name, true)
	if p.err != nil {
		return nil
	}
	var out []perigee.NodeID
	for id := range strings.SplitSeq(s, ",") {
		if perigee.CheckLabel(id) != nil || len(out) == maxVisitedNodes {
			p.fail(name, "the header value is not a list of at most 8 nodes")
			return nil
		}
		out = append(out, perigee.NodeID(id))
	}
	return out
}

// dropInternalHeaders deletes all headers that start with internalHeaderPrefix.
func dropInternalHeaders(h http.Header) {
	for name := range h {
		if strings.HasPrefix(name, internalHeaderPrefix) {
			delete(h, name)
		}
	}
}

// addGuestHeaders adds the headers that tell the guest about the client and the request's route.
func (f *requestMeta) addGuestHeaders(h http.Header, region perigee.Region, host string) {
	values := make([]string, 0, 10) // one allocation for all values
	set := func(name, value string) {
		values = append(values, value)
		h[name] = values[len(values)-1 : len(values) : len(values)]
	}
	set(headerRegion, string(region))
	set(HeaderEntryRegion, string(f.entryRegion))
	if f.country != "" {
		set(headerClientCountry, f.country)
	}
	if f.clientRegion != "" && f.clientRegion != regionUnknown {
		set(headerClientRegion, string(f.clientRegion))
	}
	if f.triggerKind != "" {
		set(HeaderTrigger, f.triggerKind)
	}
	if f.replayedFrom != "" {
		set(headerReplayedFrom, string(f.replayedFrom))
	}
	if f.database != "" {
		set(headerDatabase, f.database)
	}
	if f.subdomain != "" {
		set(headerSubdomain, f.subdomain)
	}
	set(HeaderRequestID, f.id)
	set(headerForwardedProto, f.scheme)
	set(headerForwardedHost, host)
	if f.clientIP != "" {
		set(headerForwardedFor, f.clientIP)
		set(headerConnectingIP, f.clientIP)
	}
}
