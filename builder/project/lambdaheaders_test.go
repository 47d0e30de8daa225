package project

import (
	"fmt"
	"testing"
)

func TestOnlyRESTHandlersGetTheHeaderSpellingsOfTheirCode(t *testing.T) {
	const code = `const key = 'X-API-Key'
		exports.handler = ({ headers }) => [headers[key], headers?.['X-GitHub-Event'], headers.SOAPAction, headers['DNT'], headers['Content-Type'], headers.host]`

	for format, want := range map[string]string{"1.0": "[DNT SOAPAction X-API-Key X-GitHub-Event]", "2.0": "[]"} {
		p := loadOrFail(t, files{"index.js": code, "perigee.toml": "lambda.http = '" + format + "'"}.write(t), Options{})
		_, err := p.Pack(nil)
		if got := fmt.Sprint(p.jsRuntimeConfig.Lambda.HeaderSpellings); err != nil || got != want {
			t.Errorf("format %s: got %s and the error %v, want %s", format, got, err, want)
		}
	}
}
