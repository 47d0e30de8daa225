package wasihttp

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// This file converts HTTP headers to and from the text that JavaScript programs see. The other side is
// runtime/lang/js/web/headers.ts, and runtime/header-text.ts there applies the same rules in resident instances.
//
// Most programs read only a few headers, and parsing all costs more than a short request, so they search the text. A host
// call for each header could not answer for a request that a shared instance has kept.

// declareUTF8Headers implements start.utf8Headers().
func declareUTF8Headers(c *Call, _ *hostcall.Call) (any, error) {
	c.startup.UTF8Headers = true
	return nil, nil
}

func (c *Call) hasUTF8Headers() bool { return c.config.UTF8Headers || c.startup.UTF8Headers }

// requestHeaders implements http.headers().
func requestHeaders(c *Call, _ *hostcall.Call) (any, error) { return c.requestHeaderList(), nil }

func (c *Call) requestHeaderList() [][2]string {
	h := requestHeader(c.Request)
	h["Host"] = []string{c.Request.Host}
	return c.headerList(h)
}

// requestHeaderFields implements http.headerFields(), which returns the headers as an object. If the request has a client,
// it leaves out the location headers that a calling function may have passed on. The program sets its own.
func requestHeaderFields(c *Call, _ *hostcall.Call) (any, error) {
	fields := map[string]string{}
	for _, field := range c.requestHeaderList() {
		fields[field[0]] = field[1]
	}
	if fields["x-forwarded-for"] != "" {
		maps.DeleteFunc(fields, func(name, _ string) bool { return strings.HasPrefix(name, "x-vercel-ip-") })
	}
	return fields, nil
}

// hasRequestHeader implements http.hasHeader(name), which spares a program the loading of all headers.
func hasRequestHeader(c *Call, call *hostcall.Call) (any, error) {
	wanted := call.String(0)
	for name := range c.Request.Header {
		if strings.EqualFold(name, wanted) {
			return true, nil
		}
	}
	return false, nil
}

// findRequestHeader implements http.header(name), which returns one value of http.headers, or null.
func findRequestHeader(c *Call, call *hostcall.Call) (any, error) {
	wanted := call.String(0)
	for name, values := range c.Request.Header {
		if strings.EqualFold(name, wanted) && len(values) > 0 {
			return c.headerList(http.Header{name: values})[0][1], nil
		}
	}
	return nil, nil
}

// requestHeaderText implements http.headerText(). It returns the result of http.headers as JSON text, sorted and with each
// header on its own line, so that a program can find one header without parsing the others. The result is a byte
// string, which a program that never reads a header need not decode.
func requestHeaderText(c *Call, _ *hostcall.Call) (any, error) {
	list := c.requestHeaderList()
	slices.SortFunc(list, func(a, b [2]string) int { return strings.Compare(a[0], b[0]) })
	text, separator := make([]byte, 0, 2<<10), "["
	for _, field := range list { // There is always a Host.
		text = appendJSONString(append(append(text, separator...), "\n["...), field[0])
		text = appendJSONString(append(text, ','), field[1])
		separator = "],"
	}
	return append(text, "]]\n"...), nil
}

// appendJSONString escapes no more than JSON requires, so a header's name appears as it is.
func appendJSONString(b []byte, s string) []byte {
	b = append(b, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c < ' ':
			b = fmt.Appendf(b, `\u%04x`, c)
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}

// headerList returns each lowercase name with its combined value, as HeaderList in js/web/headers.ts stores them.
func (c *Call) headerList(h http.Header) [][2]string {
	list := make([][2]string, 0, len(h))
	for name, values := range h {
		if len(values) == 0 {
			continue
		}
		name, separator := strings.ToLower(name), ", "
		switch name {
		case "set-cookie":
			separator = "\n"
		case "cookie":
			separator = "; "
		}
		texts := make([]string, 0, 1)
		for _, value := range values {
			texts = append(texts, c.decodeHeaderValue(strings.ReplaceAll(value, "\n", " ")))
		}
		list = append(list, [2]string{name, strings.Join(texts, separator)})
	}
	return list
}

// decodeHeaderValue makes each byte one character, as in the Fetch standard, unless the program expects UTF-8 and gets it.
func (c *Call) decodeHeaderValue(value string) string {
	if isASCII(value) || (c.hasUTF8Headers() && utf8.ValidString(value)) {
		return value
	}
	characters := make([]rune, len(value))
	for i := range characters {
		characters[i] = rune(value[i])
	}
	return string(characters)
}

// encodeHeaderValue returns Latin-1 if that is possible and the program does not expect UTF-8.
func (c *Call) encodeHeaderValue(text string) string {
	if c.hasUTF8Headers() || isASCII(text) || strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxLatin1 }) {
		return text
	}
	b := make([]byte, 0, len(text))
	for _, r := range text {
		b = append(b, byte(r))
	}
	return string(b)
}

func isASCII(s string) bool {
	for i := range len(s) {
		if s[i] > unicode.MaxASCII {
			return false
		}
	}
	return true
}

// addHeaders adds lines of the form name:value.
func (c *Call) addHeaders(to *abi.Fields, lines string) error {
	for line := range strings.Lines(lines) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		if !abi.Token(name) || strings.ContainsAny(value, "\r\x00") {
			return &abi.GuestError{Kind: abi.BadResponse, Detail: fmt.Sprintf("invalid header %.40q", name)}
		}
		if isConnectionHeader(name) {
			continue
		}
		if err := to.Add(name, c.encodeHeaderValue(value)); err != nil {
			return err
		}
	}
	return nil
}
