package blob

import (
	"fmt"
	"regexp"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/perigee-edge/perigee/internal/sys/s3keys"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// credentialsFile reads a file for each request, so that changes apply without a restart. The library's reading comes first,
// because it also knows credential_process and single sign-on.
type credentialsFile struct {
	credentials.FileAWSCredentials
}

func newCredentials(path string) *credentials.Credentials {
	return credentials.New(&credentialsFile{credentials.FileAWSCredentials{Filename: path, Profile: "default"}})
}

// credentialsError is a fault of the file and not of the service. It never quotes the file.
type credentialsError struct{ error }

var (
	plainKeyPattern    = regexp.MustCompile(`^[!#-&(-~][ -~]*$`) // ASCII without a leading quote
	indirectKeyPattern = regexp.MustCompile(`(?m)^\s*(credential_process|sso_\w+)\s*=`)
)

// RetrieveWithCredContext implements credentials.Provider.
func (f *credentialsFile) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, errLibrary := f.FileAWSCredentials.RetrieveWithCredContext(cc)
	if errLibrary == nil && plainKeyPattern.MatchString(v.AccessKeyID) && plainKeyPattern.MatchString(v.SecretAccessKey) {
		return v, nil
	}
	raw, err := strict.ReadFile(f.Filename)
	if err != nil {
		return v, credentialsError{err}
	}
	text := string(strict.NormalizeEncoding(raw))
	settings, err := s3keys.ReadSettings(text)
	switch {
	case err != nil:
	case errLibrary != nil && indirectKeyPattern.MatchString(text):
		err = errLibrary
	case errLibrary == nil && len(settings) == 0: // an empty profile is for a service without authentication
	default:
		var keys s3keys.Keys
		keys, err = s3keys.Find(settings)
		v = credentials.Value{
			AccessKeyID:     keys.AccessKeyID,
			SecretAccessKey: keys.SecretAccessKey,
			SessionToken:    keys.SessionToken,
			SignerType:      credentials.SignatureV4,
		}
	}
	if err != nil {
		return v, credentialsError{fmt.Errorf("credentials file %s: %w", f.Filename, err)}
	}
	return v, nil
}
