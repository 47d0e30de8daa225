package blob

import (
	"cmp"
	"io"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

type action int

const (
	actionList action = iota
	actionGet
	actionPut
	actionDelete
	actionDeleteMany
	actionCreateUpload
	actionPutPart
	actionCompleteUpload
	actionAbortUpload
	actionSign
	actionRevokeURLs
)

// actions is searched in order. The first parameter of a row selects it, unless the row is optional.
var actions = []struct {
	action     action
	method     string
	hasKey     bool
	parameters []string
	optional   bool
}{
	{actionList, http.MethodGet, false, []string{"prefix", "delimiter", "cursor", "startAfter", "limit", "include"}, true},
	{actionDeleteMany, http.MethodPost, false, []string{"delete"}, false},
	{actionRevokeURLs, http.MethodPost, false, []string{"revokeUrls"}, false},
	{actionSign, http.MethodPost, true, []string{"sign", "method", "expiresIn", "maxSize", "ifAbsent", "contentType", "filename"}, false},
	{actionCreateUpload, http.MethodPost, true, []string{"uploads"}, false},
	{actionPutPart, http.MethodPut, true, []string{"uploadId", "partNumber"}, false},
	{actionCompleteUpload, http.MethodPost, true, []string{"uploadId"}, false},
	{actionAbortUpload, http.MethodDelete, true, []string{"uploadId"}, false},
	{actionGet, http.MethodGet, true, nil, true},
	{actionGet, http.MethodHead, true, nil, true},
	{actionPut, http.MethodPut, true, nil, true},
	{actionDelete, http.MethodDelete, true, nil, true},
}

type parsedRequest struct {
	action  action
	key     string
	query   url.Values
	options PutOptions
	body    io.Reader
	size    int64
}

func parseRequest(r *http.Request) (in *parsedRequest, err error) {
	in = &parsedRequest{key: strings.TrimPrefix(r.URL.Path, "/")}
	in.body, in.size = BodyOf(r)
	if in.query, err = url.ParseQuery(r.URL.RawQuery); err != nil {
		return nil, invalid("invalid query: %v", err)
	}
	hasKey := in.key != "" || in.query.Has("key")
	if in.key == "" {
		in.key = in.query.Get("key")
		in.query.Del("key")
	}
	if in.action, err = actionOf(cmp.Or(r.Method, http.MethodGet), hasKey, in.query); err != nil {
		return nil, err
	}
	if in.options, err = parseOptions(r.Header); err != nil {
		return nil, err
	}
	if isConditional(in.options.OnlyIf) && in.action != actionGet && in.action != actionPut {
		return nil, invalid("only a GET, HEAD or PUT of an object can have conditions")
	}
	if len(in.options.Checksums) > 0 && in.action != actionPut {
		return nil, invalid("only a PUT of an object can have checksums")
	}
	return in, nil
}

func actionOf(method string, hasKey bool, query url.Values) (action, error) {
	for _, a := range actions {
		if a.method != method || a.hasKey != hasKey {
			continue
		}
		if !a.optional && !query.Has(a.parameters[0]) {
			continue
		}

		for name := range query {
			if !slices.Contains(a.parameters, name) {
				return 0, invalid("unknown parameter %.40q: percent-encode a ? in a key", name)
			}
		}
		return a.action, nil
	}
	return 0, invalid("unsupported request: use GET, HEAD, PUT or DELETE with a key, or GET without one to list the keys")
}

// parseOptions reads Header. Without it, the metadata comes from the standard headers.
func parseOptions(h http.Header) (PutOptions, error) {
	var in struct {
		Metadata
		OnlyIf struct {
			Match    []string `json:"etagMatches"`
			NotMatch []string `json:"etagDoesNotMatch"`
			Before   *int64   `json:"uploadedBefore"`
			After    *int64   `json:"uploadedAfter"`
		} `json:"onlyIf"`
	}
	if encoded := h.Get(Header); encoded == "" {
		in.HTTP = HTTPMetadataOf(h)
	} else if text, err := url.PathUnescape(encoded); err != nil {
		return PutOptions{}, invalid("invalid %s header: %v", Header, err)
	} else if err := decodeJSON(strings.NewReader(text), &in); err != nil {
		return PutOptions{}, invalid("invalid %s header: %v", Header, err)
	}
	return PutOptions{Metadata: in.Metadata, OnlyIf: addConditions(Conditions(in.OnlyIf), h)}, nil
}

// ConditionsOf reads If-Match and the related headers.
func ConditionsOf(h http.Header) Conditions { return addConditions(Conditions{}, h) }

func addConditions(c Conditions, h http.Header) Conditions {
	c.Match = append(c.Match, entityTags(h.Values("If-Match"))...) // a weak tag keeps its prefix, so it matches nothing
	for _, tag := range entityTags(h.Values("If-None-Match")) {
		c.NotMatch = append(c.NotMatch, strings.TrimPrefix(tag, "W/"))
	}
	// A date stands for its whole second. An invalid one is ignored (RFC 9110, section 13.1).
	if t, err := http.ParseTime(h.Get("If-Unmodified-Since")); err == nil {
		c.Before = new(t.UnixMilli() + 1000)
	}
	if t, err := http.ParseTime(h.Get("If-Modified-Since")); err == nil {
		c.After = new(t.UnixMilli() + 999)
	}
	return c
}

func entityTags(values []string) (tags []string) {
	for _, value := range values {
		for tag := range strings.SplitSeq(value, ",") {
			if tag = strings.TrimSpace(tag); tag != "" {
				tags = append(tags, strings.ReplaceAll(tag, `"`, ""))
			}
		}
	}
	return tags
}

// ParseRange returns nil unless the header selects one range of bytes. A server may ignore all others.
func ParseRange(header string) *Range {
	unit, spec, _ := strings.Cut(header, "=")
	from, to, ok := strings.Cut(spec, "-")
	if !ok || !strings.EqualFold(strings.TrimSpace(unit), "bytes") {
		return nil
	}
	from, to = strings.TrimSpace(from), strings.TrimSpace(to)
	first, errFirst := strconv.ParseUint(from, 10, 62)
	last, errLast := strconv.ParseUint(to, 10, 62)
	switch {
	case from == "" && errLast == nil && last == 0:
		return &Range{Offset: math.MaxInt64} // no object has the last 0 bytes
	case from == "" && errLast == nil:
		return &Range{Offset: -int64(last)}
	case errFirst == nil && to == "":
		return &Range{Offset: int64(first)}
	case errFirst == nil && errLast == nil && first <= last:
		return &Range{int64(first), int64(last - first + 1)}
	}
	return nil
}

func parseListOptions(q url.Values) (o ListOptions, err error) {
	o = ListOptions{
		Prefix:     q.Get("prefix"),
		Delimiter:  q.Get("delimiter"),
		StartAfter: q.Get("startAfter"),
		Cursor:     q.Get("cursor"),
	}
	if q.Has("limit") {
		if o.Limit, err = strconv.Atoi(q.Get("limit")); err != nil || o.Limit == 0 {
			return o, &Error{http.StatusBadRequest, codeInvalidLimit, "invalid limit: use 1 to " + strconv.Itoa(maxKeys)}
		}
	}
	for name := range strings.SplitSeq(q.Get("include"), ",") {
		switch name {
		case "":
		case "httpMetadata":
			o.HTTP = true
		case "customMetadata":
			o.Custom = true
		default:
			return o, invalid("cannot include %.40q: use httpMetadata or customMetadata", name)
		}
	}
	return o, nil
}
