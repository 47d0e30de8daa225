package lambda

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
)

// checkSize fails if an operation's output is far larger than the memory that the guest was charged for its input.
func checkSize(t *testing.T, output int, inputs ...string) {
	const allowance = 8 << 20 // the largest batch, with the longest names
	if input := len(strings.Join(inputs, "")); output > allowance+4*memoryPerByte*input {
		t.Fatalf("%d bytes of input became %d bytes", input, output)
	}
}

// FuzzEvent checks that every event is JSON of a bounded size, and that an HTTP event holds the exact body.
func FuzzEvent(f *testing.F) {
	f.Add("", "", "/a%20b?q=1&q=%zz;y+z&&=", "Cookie", "a=1;  b=2;", "", "")
	f.Add("", "2.0", "/", "Content-Type", "application/ld+json", "", `{"a":"<\u2028"}`)
	f.Add("", "1.0", "/a/b?x", "Content-Type", "text/plain", "", "\xff")
	f.Add("cron", "", "/", "Ce-Time", "2026-01-02T04:00:00+01:00", "", "")
	f.Add("queue", "", "/", "Ce-Id", "a%20b", "jobs", "text")
	f.Add("queue", "", "/", "Accept", "", "jobs", `[{"id":"1","try":3,"data":{"n":1}},{"id":"2","data_base64":"aGk="}]`)
	f.Add("queue", "", "/", "Accept", "", "jobs", "["+strings.Repeat("{},", 30_000)+"{}]")
	f.Add("queue", "", "/", "Accept", "", strings.Repeat("q", 150_000), "["+strings.Repeat("{},", 99)+"{}]")
	f.Fuzz(func(t *testing.T, trigger, version, target, name, value, queue, body string) {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://shop.example"+target, nil)
		if err != nil {
			return
		}
		r.Header.Add(headerTrigger, trigger)
		r.Header.Add(name, value)
		out, err := eventOp(r, []byte(body), Options{Version: version, Queue: queue})
		if err != nil {
			if trigger != triggerQueue {
				t.Fatal(err)
			}
			return
		}
		checkSize(t, len(out.(string)), target, name, value, queue, body)
		var event struct {
			Body            string
			IsBase64Encoded bool
		}
		if err := json.Unmarshal([]byte(out.(string)), &event); err != nil {
			t.Fatal(err)
		}
		want := body
		if event.IsBase64Encoded {
			want = base64.StdEncoding.EncodeToString([]byte(body))
		}
		if trigger != triggerQueue && trigger != triggerCron && event.Body != want {
			t.Fatalf("the event's body is %q, want %q", event.Body, want)
		}
	})
}

// FuzzResponse checks that every response has a final status and a bounded size, and that white space before a result
// does not change the status.
func FuzzResponse(f *testing.F) {
	f.Add("", "", `"text"`)
	f.Add("", "", `{"statusCode":"201","cookies":["a=1"],"headers":{"n":1,"b":true,"c":null},"body":"aGk=","isBase64Encoded":true}`)
	f.Add("", "1.0", `{"statusCode":200,"headers":{"set-cookie":"a"},"multiValueHeaders":{"Set-Cookie":["a","b"]}}`)
	f.Add("", "1.0", `{"statusCode":200,"multiValueHeaders":{"`+strings.Repeat("a", 4000)+`":[`+strings.Repeat("1,", 4000)+`1]}}`)
	f.Add("cron", "", `null`)
	f.Add("queue", "", `{"batchItemFailures":[{"itemIdentifier":"a"}]}`)
	f.Add("queue", "", `{"batchItemFailures":"a"}`)
	f.Fuzz(func(t *testing.T, trigger, version, result string) {
		status := func(result string) int {
			out, err := responseOp(request(headerTrigger, trigger), []byte(result), Options{Version: version})
			if err != nil {
				return 0
			}
			checkSize(t, len(out.([]byte)), result)
			line, _, _ := bytes.Cut(out.([]byte), []byte("\n"))
			var head struct{ Status int }
			if err := json.Unmarshal(line, &head); err != nil || head.Status < 200 || head.Status > 599 {
				t.Fatalf("head %s: %v", line, err)
			}
			return head.Status
		}
		if plain, indented := status(result), status("\n "+result); plain != indented {
			t.Fatalf("the status is %d, but %d after white space (0 is an error)", plain, indented)
		}
	})
}
