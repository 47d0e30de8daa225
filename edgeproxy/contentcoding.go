package edgeproxy

import (
	"net/http"
	"slices"
	"strings"
)

// contentCoding is a content coding (RFC 9110, section 8.4.1) that the gateway supports. If a client weights
// several equally, the highest value wins.
type contentCoding int

const (
	codingIdentity contentCoding = iota
	codingGzip
	codingBrotli
	codingZstd
	numCodings
)

// String returns the name in Content-Encoding.
func (c contentCoding) String() string { return [...]string{"identity", "gzip", "br", "zstd"}[c] }

// negotiateCoding returns the coding with the highest weight in Accept-Encoding (RFC 9110, section 12.5.3). It returns
// identity if the header is missing, allows no supported coding, or prefers identity.
func negotiateCoding(lines []string) contentCoding {
	weights := [numCodings]float64{-1, -1, -1, -1} // -1 if not listed
	others := -1.0
	for _, line := range lines {
		for part := range strings.SplitSeq(line, ",") {
			name, params, _ := strings.Cut(part, ";")
			switch q := parseQValue(params); strings.ToLower(strings.TrimSpace(name)) {
			case "zstd":
				weights[codingZstd] = q
			case "br":
				weights[codingBrotli] = q
			case "gzip", "x-gzip":
				weights[codingGzip] = q
			case "identity":
				weights[codingIdentity] = q
			case "*":
				others = q
			}
		}
	}

	// Among equal weights, the coding that is tried first wins, and any compression beats identity.
	best, bestWeight := codingIdentity, max(0, weights[codingIdentity])
	for c := codingZstd; c > codingIdentity; c-- {
		w := weights[c]
		if w < 0 {
			w = others
		}
		tiesWithIdentity := w == bestWeight && w > 0 && best == codingIdentity
		if w > bestWeight || tiesWithIdentity {
			best, bestWeight = c, w
		}
	}
	return best
}

// compressible reports whether a Content-Type benefits from compression.
func compressible(contentType string) bool {
	kind, _, _ := strings.Cut(contentType, ";")
	kind = strings.ToLower(strings.TrimSpace(kind))
	switch main, sub, _ := strings.Cut(kind, "/"); main {
	case "text":
		return true
	case "application":
		switch sub {
		case "json", "javascript", "xml", "ecmascript", "x-javascript", "x-ndjson", "jsonl", "yaml", "x-yaml", "toml", "sql", "rtf",
			"graphql", "wasm", "vnd.ms-fontobject", "x-font-ttf", "x-protobuf", "protobuf":
			return true
		}
		return strings.HasSuffix(sub, "+json") || strings.HasSuffix(sub, "+xml") || strings.HasSuffix(sub, "+yaml")
	case "font":
		return sub == "ttf" || sub == "otf" || sub == "collection"
	case "image":
		return sub == "svg+xml" || sub == "bmp" || sub == "x-icon" || sub == "vnd.microsoft.icon"
	}
	return false
}

// mayTransform reports whether the response headers permit compression (RFC 9110, section 7.7). The response must not
// be marked no-transform, already encoded, partial, or covered by a digest.
func mayTransform(h http.Header) bool {
	for _, name := range []string{"Content-Encoding", "Content-Range", "Content-Digest", "Repr-Digest", "Digest", "Content-Md5"} {
		if len(h[name]) > 0 {
			return false
		}
	}
	return !headerListContains(h["Cache-Control"], "no-transform")
}

// addVaryAcceptEncoding adds Accept-Encoding to the Vary header. It copies the existing values because they may be
// shared.
func addVaryAcceptEncoding(h http.Header) {
	if lines := h["Vary"]; !headerListContains(lines, "*") && !headerListContains(lines, "accept-encoding") {
		h["Vary"] = append(slices.Clip(lines), "Accept-Encoding")
	}
}

// headerListContains reports whether a comma-separated header contains element, ignoring case.
func headerListContains(lines []string, element string) bool {
	for _, line := range lines {
		for part := range strings.SplitSeq(line, ",") {
			if strings.EqualFold(strings.TrimSpace(part), element) {
				return true
			}
		}
	}
	return false
}

// weakenETag marks the ETag as weak, because compression changes the bytes that it identifies (RFC 9110, section
// 8.8.3.3).
func weakenETag(h http.Header) {
	if tag := h["Etag"]; len(tag) == 1 && strings.HasPrefix(tag[0], `"`) {
		h["Etag"] = []string{"W/" + tag[0]}
	}
}
