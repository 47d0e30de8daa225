package lambda

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func request(headers ...string) *http.Request {
	r := httptest.NewRequest("POST", "https://shop.example/a%20b?q=1&q=x;y+z", nil)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	return r
}

func TestRequestConvertsToLambdaEvent(t *testing.T) {
	for name, tt := range map[string]struct {
		r             *http.Request
		version, body string
		want          []string
	}{
		"2.0":        {request("Cookie", "a=1; b=2", "Content-Type", "application/json"), "", "{}", []string{`"rawPath":"/a%20b"`, `"q":"1,x;y z"`, `"cookies":["a=1","b=2"]`, `"body":"{}"`, `"routeKey":"$default"`}},
		"2.0 form":   {request("Content-Type", "application/x-www-form-urlencoded"), "", "a=1", []string{`"body":"YT0x"`, `"isBase64Encoded":true`}},
		"1.0":        {request(), "1.0", "", []string{`"httpMethod":"POST"`, `"q":"x;y z"`, `"q":["1","x;y z"]`, `"body":null`, `"proxy":"a%20b"`}},
		"1.0 binary": {request(), "1.0", "\xff", []string{`"body":"/w=="`}},
		"schedule":   {request(headerTrigger, "cron", "Ce-Time", "2026-01-02T04:00:00+01:00"), "", "", []string{`"time":"2026-01-02T03:00:00Z"`, `"source":"aws.events"`}},
		"message":    {request(headerTrigger, "queue", "Ce-Id", "a%20b"), "", "test", []string{`"messageId":"a b"`, `"md5OfBody":"098f6bcd4621d373cade4e832627b4f6"`}},
		"batch":      {request(headerTrigger, "queue"), "", `[{"id":"1","try":3,"time":"1970-01-01T00:00:01Z","data":{"n":1}}]`, []string{`"body":"{\"n\":1}"`, `"ApproximateReceiveCount":"3"`, `"SentTimestamp":"1000"`}},
	} {
		event, err := EventFromRequest(tt.r, []byte(tt.body), Options{Version: tt.version}, time.Now())
		for _, want := range tt.want {
			if !strings.Contains(string(event), want) {
				t.Errorf("%s: no %s in %s (error %v)", name, want, event, err)
			}
		}
	}
}

func TestFormat1SpellsHeadersAndQueryAsItsSenderDoes(t *testing.T) {
	for _, tt := range []struct {
		gateway  string
		protocol int
		want     []string
	}{
		{"", 1, []string{`"Cookie":"a=1"`, `"Host":"shop.example"`}},
		{"", 2, []string{`"cookie":"a=1"`, `"cookie":["a=1"]`, `"Host":"shop.example"`}},
		{"http", 1, []string{`"cookie":"a=1"`, `"host":"shop.example"`}},
		{"alb", 1, []string{`"cookie":"a=1"`, `"q":"x;y+z"`, `"elb":{`, `"body":""`}},
	} {
		r := request("Cookie", "a=1")
		r.ProtoMajor = tt.protocol
		event, err := EventFromRequest(r, nil, Options{Version: "1.0", Gateway: tt.gateway}, time.Now())
		for _, want := range tt.want {
			if !strings.Contains(string(event), want) {
				t.Errorf("%q over HTTP/%d: no %s in %s (error %v)", tt.gateway, tt.protocol, want, event, err)
			}
		}
	}
}

func TestQueueBatchOf1000IsConvertedAndLargerIsRejected(t *testing.T) {
	for n, accepted := range map[int]bool{1000: true, 1001: false} {
		body := "[" + strings.Repeat(`{"id":"a"},`, n-1) + `{"id":"a"}]`
		if _, err := EventFromRequest(request(headerTrigger, "queue"), []byte(body), Options{}, time.Now()); (err == nil) != accepted {
			t.Errorf("%d messages: %v", n, err)
		}
	}
}

func TestLambdaResultConvertsToResponse(t *testing.T) {
	batch, failure := request(headerTrigger, "queue"), `{"batchItemFailures":[{"itemIdentifier":"a"}]}`
	for _, tt := range []struct {
		r                     *http.Request
		version, result, want string
	}{
		{request(), "", `{"a":1}`, `200 [] {"a":1}`},
		{request(), "", `"text"`, `200 [] text`},
		{request(), "", `null`, `200 [] null`},
		{request(), "", `{"statusCode":"201","cookies":["a=1"],"headers":{"n":1,"b":true},"body":"aGk=","isBase64Encoded":true}`, `201 [a=1] hi`},
		{request(), "1.0", `{"statusCode":200,"headers":{"set-cookie":"a"},"multiValueHeaders":{"Set-Cookie":["a","b"]}}`, `200 [a b] `},
		{request(), "1.0", `{"a":1}`, "error"},
		{request(), "", `{"statusCode":200,"body":{}}`, "error"},
		{request(), "", `{"statusCode":403,"score":NaN}`, "error"},
		{request(), "", `{"statusCode":42}`, "error"},
		{batch, "", `"done"`, "200 [] "},
		{batch, "", failure, `200 [] {"retry":["a"]}`},
		{batch, "", `{"batchItemFailures":[{"id":"a"}]}`, "error"},
		{request(headerTrigger, "queue", "Ce-Id", "a"), "", failure, "500 [] "},
	} {
		got := "error"
		if resp, err := ResponseFromResult(tt.r, []byte(tt.result), Options{Version: tt.version}); err == nil {
			got = fmt.Sprintf("%d %v %s", resp.Status, resp.Header["Set-Cookie"], resp.Body)
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.result, got, tt.want)
		}
	}
}
