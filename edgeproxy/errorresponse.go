package edgeproxy

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// errorResponseJSON is the JSON body of an error response.
type errorResponseJSON struct {
	Status  int    `json:"status"`
	Error   string `json:"error"`
	Rule    string `json:"rule,omitempty"`
	Hint    string `json:"hint,omitempty"`
	Request string `json:"request"`
}

// render sets the headers of the error response in h and returns its body.
func (pr *errorResponse) render(h http.Header, accept []string, id string) []byte {
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	if pr.retryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(int((pr.retryAfter+time.Second-1)/time.Second)))
	}
	if pr.location != "" {
		h.Set("Location", pr.location)
	}
	if pr.challenge != "" {
		h.Set("WWW-Authenticate", pr.challenge)
	}
	if pr.allowedMethods != "" {
		h.Set("Allow", pr.allowedMethods)
	}
	var body []byte
	if prefersJSON(accept) {
		h.Set("Content-Type", "application/json")
		body, _ = json.Marshal(errorResponseJSON{pr.status, pr.message, pr.responsibleRule, pr.remedy, id}) // encoding these types cannot fail
		body = append(body, '\n')
	} else {
		h.Set("Content-Type", "text/plain; charset=utf-8")
		body = pr.plainText(id)
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	return body
}

// addCORSHeaders lets cross-origin scripts read a gateway error. Such responses contain no user data, and without CORS
// headers a script could not tell a retryable error from a network failure.
func addCORSHeaders(h http.Header, origin string) {
	if origin == "" {
		return
	}
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Allow-Credentials", "true")
	h.Set("Access-Control-Expose-Headers", "Retry-After, "+ReceiptHeader)
	h.Add("Vary", "Origin")
}

func (pr *errorResponse) plainText(id string) []byte {
	var b strings.Builder
	line := func(parts ...string) {
		for _, s := range parts {
			b.WriteString(s)
		}
		b.WriteByte('\n')
	}
	line(strconv.Itoa(pr.status), " ", http.StatusText(pr.status))
	line()
	line(pr.message)
	if pr.responsibleRule != "" {
		line("Rule: ", pr.responsibleRule)
	}
	if pr.remedy != "" {
		line(pr.remedy)
	}
	line("Request: ", id)
	return []byte(b.String())
}

// prefersJSON reports whether an Accept header ranks JSON at least as high as text.
func prefersJSON(accept []string) bool {
	var jsonQ, textQ float64
	for _, line := range accept {
		for part := range strings.SplitSeq(line, ",") {
			kind, params, _ := strings.Cut(part, ";")
			kind = strings.ToLower(strings.TrimSpace(kind))
			switch {
			case kind == "application/json" || (strings.HasPrefix(kind, "application/") && strings.HasSuffix(kind, "+json")):
				jsonQ = max(jsonQ, parseQValue(params))
			case strings.HasPrefix(kind, "text/"):
				textQ = max(textQ, parseQValue(params))
			}
		}
	}
	return jsonQ > 0 && jsonQ >= textQ
}

// parseQValue parses the q parameter of a media range. It returns 1 if q is missing and 0 if it is invalid.
func parseQValue(params string) float64 {
	for p := range strings.SplitSeq(params, ";") {
		k, v, _ := strings.Cut(strings.TrimSpace(p), "=")
		if !strings.EqualFold(k, "q") {
			continue
		}
		q, err := strconv.ParseFloat(v, 64)
		if err != nil || !(q >= 0 && q <= 1) {
			return 0
		}
		return q
	}
	return 1
}
