package worker

import "testing"

func TestSecretIsRedactedInItsUsualForms(t *testing.T) {
	for _, c := range []struct{ value, text, want string }{
		{"sk-123456\n", "wrong key sk-123456", "wrong key [secret KEY]"},
		{"a+b/c=d", "GET /mail?key=a%2Bb%2Fc%3Dd failed", "GET /mail?key=[secret KEY] failed"},
		{"postgres://app:hunter2@db/shop", "app:hunter2@db refused", "app:[secret KEY]@db refused"},
		{"-----BEGIN-----\nMIIEvQIBADAN\n-----END-----", "MIIEvQIBADAN", "[secret KEY]"},
		{`pa"ss\word`, `{"KEY":"pa\"ss\\word"}`, `{"KEY":"[secret KEY]"}`},
		{"5432", "port 5432 refused", "port 5432 refused"},
		{"", "not decrypted here", "not decrypted here"},
	} {
		if got := redactValue(c.text, "KEY", c.value); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestSecretThatBeginsWithAnotherIsRedactedWhole(t *testing.T) {
	r := newRedactor([]string{"A", "B"}, map[string]string{"A": "hunter2", "B": "hunter2-admin", "C": "no secret"})
	if got, want := r.Replace("hunter2-admin, no secret"), "[secret B], no secret"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
