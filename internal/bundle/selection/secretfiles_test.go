package selection

import (
	"crypto/ed25519"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

const material = "q7Rw2LxN9vTb4KcY8sHd1MfZ6gJp3AeU5oWi0BnV"

func TestSecretsAreToldFromPublicKeysAndPlaceholders(t *testing.T) {
	addrs := []string{"127.0.0.1:7443"}
	credential, err := identity.Credential{Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), Addrs: addrs, Genesis: []byte("genesis")}.SecretString()
	if err != nil {
		t.Fatal(err)
	}
	token, err := identity.NewToken(record.TokenNode, perigee.Digest{1}, "n1", addrs)
	if err != nil {
		t.Fatal(err)
	}

	secret := map[string]string{
		"jwks.json":         `{"keys": [{"kty": "EC", "x": "$M"}, {"kty": "RSA", "d": "$M"}]}`,
		"signing.jwk":       "\ufeff" + `{"kty": "OKP", "d": "$M"}`,
		"settings.json":     `{"auth": {"key": {"kty": "oct", "k": "$M"}}}`,
		"variables.json":    `{"KEY": "{\"kty\": \"EC\", \"d\": \"$M\"}"}`,
		"vault.credentials": "[default]\naws_access_key_id = minioadmin\naws_secret_access_key = minioadmin\n",
		"s3-keys":           "export AWS_ACCESS_KEY_ID=id\nexport AWS_SECRET_ACCESS_KEY=$M\n",
		"accessKeys.csv":    "Access key ID,Secret access key\nid,$M\n",
		"credentials.json":  `{"accessKey": "id", "secretKey": "$M"}`,
		"ci.sh":             "PERIGEE_CREDENTIAL=" + credential + " perigee deploy",
		"token.txt":         token.SecretString() + "\n",
		"user.creds":        "-----BEGIN USER NKEY SEED-----\nSU" + strings.Repeat("A", 56),
		"node.toml.bak":     `acme_dns_key = "name:hmac-sha256:$M"`,
	}
	public := map[string]string{
		"jwks.json":      `{"keys": [{"kty": "EC", "x": "$M", "y": "$M"}, {"kty": "RSA", "n": "$M"}]}`,
		"example.json":   `{"kty": "EC", "d": "..."}`,
		"icons.json":     `{"kty": 1, "": "$M", "d": "$M"}`,
		"guide.html":     `<pre>{"kty": "EC", "d": "$M"}` + "\naws_access_key_id = id\naws_secret_access_key = $M\n" + credential[:60] + "…",
		"de.json":        `{"accessKey": "Zugang", "secretKey": "Geheimschluessel"}`,
		"en.json":        `{"accessKey": "Access key", "secretKey": "Your S3 secret"}`,
		"credentials":    "[default]\naws_access_key_id = ID\naws_secret_access_key = YOUR_SECRET_KEY\n",
		"aws-sample.txt": "aws_access_key_id = ID\naws_secret_access_key = $MEXAMPLEKEY\n",
		"node.toml":      "acme_eab = \"\"\nacme_dns_key = \"NAME:ALGORITHM:SECRET\"",
	}

	for want, group := range map[bool]map[string]string{true: secret, false: public} {
		for name, text := range group {
			if got := IsSecret(name, []byte(strings.ReplaceAll(text, "$M", material))); got != want {
				t.Errorf("%s is secret: %t, want %t", name, got, want)
			}
		}
	}
}

func FuzzReferencesAndSecrets(f *testing.F) {
	f.Add([]byte(`<script src=".a.js"></script> url(b/.c.png) import './d.js'`))
	f.Add([]byte(`{"keys": [{"kty": "EC", "d": "` + material + `"}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		IsSecret("a.toml", text)
		for reference := range references(text) {
			if !strings.Contains(string(text), reference) || !isLoadable(reference) {
				t.Errorf("found the reference %q", reference)
			}
		}
	})
}
