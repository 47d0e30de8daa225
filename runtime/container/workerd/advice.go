package workerd

import "strings"

// adviceByError explains the errors of programs that work in WebAssembly, if their text does not lead to the cause.
var adviceByError = []struct{ text, advice string }{
	{"invalid peer certificate: UnknownIssuer", `To trust a private CA on V8, put its certificate in a variable or secret with the word CA in its name, such as DATABASE_CA`},
	{"perigeeDeno is not defined", `V8 lacks the APIs of Deno: export a fetch handler and use process.env, or remove runtime = "v8"`},
}

// WithAdvice adds the next step to a line of workerd's output that has such an error.
func WithAdvice(line string) string {
	for _, known := range adviceByError {
		if strings.Contains(line, known.text) {
			return line + ". " + known.advice
		}
	}
	return line
}
