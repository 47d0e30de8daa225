package object

import "testing"

func TestFailureOfWorkflowCallIsReadable(t *testing.T) {
	const notAnError = "it has thrown a value that is not an Error: see `perigee logs`"
	for answer, want := range map[string]string{
		"[2,1]\n" + `2["Error",["RangeError","a \"page\" is full"],[["stack","at list"]],false]`: `RangeError: a "page" is full`,
		"[2,1]\n" + `2["Date","0"]`:                  notAnError,
		"[2,1]\n" + `1{"code":7}`:                    notAnError,
		"the Durable Object cannot start: no memory": "the Durable Object cannot start: no memory",
	} {
		if got := failureIn([]byte(answer)); got != want {
			t.Errorf("the answer %q gives %q, want %q", answer, got, want)
		}
	}
}
