package lambda

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	defaultRoute = "$default"
	timeLayout   = "02/Jan/2006:15:04:05 -0700"

	// maxMultiValueHeaderBytes is more than the gateway accepts in a response. A result has each name once, but the
	// response repeats it for every value, so its size could otherwise be quadratic in the result's.
	maxMultiValueHeaderBytes = 128 << 10
)

// httpEvent returns an event in payload format 2.0, which function URLs and HTTP APIs use.
func httpEvent(r *http.Request, body []byte, o Options, now time.Time) jsonObject {
	routeKey := defaultRoute
	if cmp.Or(o.RoutePath, defaultRoute) != defaultRoute {
		routeKey = o.RouteMethod + " " + o.RoutePath
	}
	headers := map[string]string{"host": r.Host}
	for name, values := range r.Header {
		headers[strings.ToLower(name)] = strings.Join(values, ",")
	}
	delete(headers, "cookie")
	context := requestContext(r, o)
	context["routeKey"], context["time"], context["timeEpoch"] = routeKey, now.UTC().Format(timeLayout), now.UnixMilli()
	context["http"] = jsonObject{"method": r.Method, "path": r.URL.Path, "protocol": "HTTP/1.1", "sourceIp": r.Header.Get("X-Forwarded-For"), "userAgent": r.UserAgent()}
	event := jsonObject{
		"version": "2.0", "routeKey": routeKey, "rawPath": r.URL.EscapedPath(), "rawQueryString": r.URL.RawQuery,
		"headers": headers, "requestContext": context, "isBase64Encoded": false,
	}
	if cookies := strings.Join(r.Header.Values("Cookie"), "; "); cookies != "" {
		event["cookies"] = cookieSeparator.Split(cookies, -1)
	}
	if query := parseQuery(r.URL.RawQuery); query != nil {
		event["queryStringParameters"] = mapValues(query, func(values []string) string { return strings.Join(values, ",") })
	}
	if len(o.PathParameters) > 0 {
		event["pathParameters"] = mapValues(o.PathParameters, unescapeOrKeep)
	}
	setBody(event, body, textContentTypePattern.MatchString(r.Header.Get("Content-Type")))
	return event
}

var (
	cookieSeparator        = regexp.MustCompile(`;\s*`)
	textContentTypePattern = regexp.MustCompile(`(?i)^(text/|application/([^;]*\+)?(json|xml|javascript)\b)`)
)

// restEvent returns an event in payload format 1.0, which REST APIs use. Missing parts are null.
func restEvent(r *http.Request, body []byte, o Options, now time.Time) jsonObject {
	path, resource, parameters := r.URL.EscapedPath(), cmp.Or(o.RoutePath, "/"), o.PathParameters
	if o.RoutePath == "" && len(path) > 1 {
		resource, parameters = "/{proxy+}", map[string]string{"proxy": path[1:]}
	}
	if len(parameters) == 0 {
		parameters = nil
	}
	headers, query := spellHeaders(r, o), parseQuery(r.URL.RawQuery)
	context := requestContext(r, o)
	context["httpMethod"], context["path"], context["resourcePath"], context["protocol"] = r.Method, path, resource, "HTTP/1.1"
	context["requestTime"], context["requestTimeEpoch"] = now.UTC().Format(timeLayout), now.UnixMilli()
	context["identity"] = jsonObject{"sourceIp": r.Header.Get("X-Forwarded-For"), "userAgent": r.UserAgent()}
	event := jsonObject{
		"resource": resource, "path": path, "httpMethod": r.Method, "headers": mapValues(headers, last), "multiValueHeaders": headers,
		"queryStringParameters": mapValues(query, last), "multiValueQueryStringParameters": query, "pathParameters": parameters,
		"stageVariables": nil, "requestContext": context, "body": nil, "isBase64Encoded": false,
	}
	setBody(event, body, true)
	return event
}

func last(values []string) string { return values[len(values)-1] }

// rewrittenHeaders are capitalized by a REST API, however the client spelled them.
var rewrittenHeaders = []string{"Authorization", "Host", "User-Agent", "X-Forwarded-For", "X-Forwarded-Port", "X-Forwarded-Proto"}

// spellHeaders returns the headers for format 1.0. Only a REST API keeps the client's spelling. That is lower case from
// HTTP/2 on. For HTTP/1, net/http has replaced it with the canonical one, so the handler's own spelling stands in for it.
func spellHeaders(r *http.Request, o Options) map[string][]string {
	all, spelled := r.Header.Clone(), map[string][]string{}
	all.Set("Host", r.Host)
	for name, values := range all {
		isRewritten := slices.Contains(rewrittenHeaders, name)
		if o.Gateway != "" || (r.ProtoMajor > 1 && !isRewritten) {
			name = strings.ToLower(name)
		} else if !isRewritten {
			name = cmp.Or(o.HeaderSpellings[name], name)
		}
		spelled[name] = values
	}
	return spelled
}

// loadBalancerEvent returns the event of an Application Load Balancer, which does not decode the query.
func loadBalancerEvent(r *http.Request, body []byte, o Options) jsonObject {
	query := map[string]string{}
	for pair := range strings.FieldsFuncSeq(r.URL.RawQuery, func(r rune) bool { return r == '&' }) {
		name, value, _ := strings.Cut(pair, "=")
		query[name] = value
	}
	event := jsonObject{
		"requestContext": jsonObject{"elb": jsonObject{"targetGroupArn": formatARN(r, "elasticloadbalancing", "targetgroup/"+o.Function)}},
		"httpMethod":     r.Method, "path": r.URL.EscapedPath(), "queryStringParameters": query,
		"headers": mapValues(spellHeaders(r, o), last), "body": "", "isBase64Encoded": false,
	}
	setBody(event, body, textContentTypePattern.MatchString(r.Header.Get("Content-Type")) && r.Header.Get("Content-Encoding") == "")
	return event
}

func requestContext(r *http.Request, o Options) jsonObject {
	prefix, _, _ := strings.Cut(r.Host, ".")
	return jsonObject{"accountId": placeholderAccountID, "apiId": o.Function, "domainName": r.Host, "domainPrefix": prefix, "requestId": r.Header.Get(headerRequestID), "stage": defaultRoute}
}

func setBody(event jsonObject, body []byte, isText bool) {
	switch {
	case len(body) == 0:
	case isText && utf8.Valid(body):
		event["body"] = string(body)
	default:
		event["body"], event["isBase64Encoded"] = body, true // JSON encodes bytes as base64
	}
}

// parseQuery is url.ParseQuery, except that it keeps parameters with semicolons or invalid escapes. It returns nil for
// none.
func parseQuery(raw string) (query url.Values) {
	for pair := range strings.FieldsFuncSeq(strings.ReplaceAll(raw, "+", " "), func(r rune) bool { return r == '&' }) {
		if query == nil {
			query = url.Values{}
		}
		name, value, _ := strings.Cut(pair, "=")
		query.Add(unescapeOrKeep(name), unescapeOrKeep(value))
	}
	return query
}

func unescapeOrKeep(s string) string {
	if decoded, err := url.PathUnescape(s); err == nil {
		return decoded
	}
	return s
}

func mapValues[V any](m map[string]V, convert func(V) string) map[string]string {
	if m == nil {
		return nil
	}
	out := make(map[string]string, len(m))
	for key, value := range m {
		out[key] = convert(value)
	}
	return out
}

// jsonScalar is a JSON string, number or boolean as text. API Gateway accepts all three for header values.
type jsonScalar string

// UnmarshalJSON implements json.Unmarshaler.
func (s *jsonScalar) UnmarshalJSON(b []byte) error {
	switch b[0] {
	case '{', '[':
		return errors.New("the body and each header must be a string: use JSON.stringify for objects")
	case '"', 'n':
		return json.Unmarshal(b, (*string)(s))
	}
	*s = jsonScalar(b)
	return nil
}

func httpResponse(result []byte, o Options) (Response, error) {
	var fields map[string]json.RawMessage
	err := json.Unmarshal(result, &fields)
	if _, isSyntax := err.(*json.SyntaxError); isSyntax && bytes.Contains(result, []byte(`"statusCode"`)) {
		return Response{}, fmt.Errorf("malformed Lambda proxy response: it is not valid JSON, which has no NaN or Infinity: %w", err)
	}
	if err != nil || fields["statusCode"] == nil {
		if o.Version == "1.0" {
			return Response{}, errors.New("malformed Lambda proxy response: it has no statusCode")
		}
		// In format 2.0, any other result is the body.
		if text := (*string)(nil); json.Unmarshal(result, &text) == nil && text != nil {
			result = []byte(*text)
		}
		return Response{http.StatusOK, http.Header{"Content-Type": {"application/json"}}, result}, nil
	}
	var proxy struct {
		StatusCode, Body  jsonScalar
		Headers           map[string]jsonScalar
		MultiValueHeaders map[string][]jsonScalar
		Cookies           []string
		IsBase64Encoded   bool
	}
	if err := json.Unmarshal(result, &proxy); err != nil {
		return Response{}, fmt.Errorf("malformed Lambda proxy response: %w", err)
	}
	status, err := strconv.Atoi(string(proxy.StatusCode))
	if err != nil || status < 200 || status > 599 {
		return Response{}, fmt.Errorf("malformed Lambda proxy response: statusCode %.20q is not between 200 and 599", proxy.StatusCode)
	}
	resp := Response{status, http.Header{"Set-Cookie": proxy.Cookies}, []byte(proxy.Body)}
	headerBytes := 0
	for name, values := range proxy.MultiValueHeaders {
		for _, value := range values {
			headerBytes += len(name) + len(value) + len(": \r\n")
			if headerBytes > maxMultiValueHeaderBytes {
				return Response{}, fmt.Errorf("malformed Lambda proxy response: multiValueHeaders exceed %d bytes", maxMultiValueHeaderBytes)
			}
			resp.Header.Add(name, string(value))
		}
	}
	multiple := resp.Header.Clone()
	for name, value := range proxy.Headers {
		if !slices.Contains(multiple.Values(name), string(value)) {
			resp.Header.Add(name, string(value))
		}
	}
	if resp.Header.Get("Content-Type") == "" && len(resp.Body) > 0 {
		resp.Header.Set("Content-Type", "application/json")
	}
	resp.Header.Del("Content-Length") // the gateway computes it, as API Gateway does
	if proxy.IsBase64Encoded {
		if resp.Body, err = base64.RawStdEncoding.DecodeString(strings.TrimRight(string(proxy.Body), "=\r\n")); err != nil {
			return Response{}, fmt.Errorf("malformed Lambda proxy response: the body is not base64: %w", err)
		}
	}
	return resp, nil
}
