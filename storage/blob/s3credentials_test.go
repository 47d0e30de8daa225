package blob

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func saveCredentials(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const bothKeys = "aws_access_key_id = ID\naws_secret_access_key = hush/+=\n"

func TestCredentialsFileWorksAsPeopleSaveIt(t *testing.T) {
	for _, text := range []string{
		bothKeys,
		"[other]\naws_access_key_id = x\n[default]\n" + bothKeys,
		"[backup]\n" + bothKeys,
		"\xff\xfe" + strings.Join(strings.Split("[default]\n"+bothKeys, ""), "\x00") + "\x00",
		"\ufeff[Default]\r\nAWS_ACCESS_KEY_ID=ID\r\nAWS_SECRET_ACCESS_KEY=hush/+=",
		"[default]\nAWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY=hush/+=",
		"export AWS_ACCESS_KEY_ID='ID' # backup\nexport AWS_SECRET_ACCESS_KEY=\"hush/+=\"\n",
		"[r2]\ntype = s3\naccess_key_id = ID\nsecret_access_key = hush/+=\n",
		"\ufeffAccess key ID,Secret access key\r\nID,hush/+=\r\n",
		`{"accessKey":"ID","secretKey":"hush/+=","api":"s3v4"}`,
	} {
		v, err := newCredentials(saveCredentials(t, text)).GetWithContext(nil)
		if err != nil || v.AccessKeyID != "ID" || v.SecretAccessKey != "hush/+=" {
			t.Errorf("%q: got %+v, %v", text, v, err)
		}
	}
	for text, want := range map[string]string{"[default]\n": "", "[default]\naws_access_key_id = ID\naws_secret_access_key = \"a#b\"": "a#b"} {
		if v, err := newCredentials(saveCredentials(t, text)).GetWithContext(nil); err != nil || v.SecretAccessKey != want {
			t.Errorf("%q: got %+v, %v", text, v, err)
		}
	}
}

func TestErrorInCredentialsNamesItsLineAndIsNoOutage(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	defer server.Close()
	for text, want := range map[string]string{
		"[default]\naws_access_key_id = ID\nhush":                           "line 3: expected NAME = VALUE",
		"[default]\naws_access_key_id = ID\naws_secret_acess_key = hush":    "line 3: the name is unknown",
		"[default]\naws_access_key_id = ID\naws_secret_access_key = “hush”": "line 3: the value has a stray quote",
		"[default]\naws_access_key_id = ID\n":                               "line 2: aws_secret_access_key is missing",
		"[a]\n" + bothKeys + "[b]\n" + bothKeys:                             "line 4: there are several profiles",
		"":                                                                  "it has no keys",
		bothKeys:                                                            "vault failed",
	} {
		b, err := OpenBucket("vault", S3Config{Endpoint: server.URL, Bucket: "backups", Credentials: saveCredentials(t, text)})
		if err == nil {
			_, err = b.Get(t.Context(), "key", 1)
		}
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") || errors.Is(err, ErrOutage) != (text == bothKeys) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
