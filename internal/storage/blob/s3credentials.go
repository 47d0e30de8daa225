package blob

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"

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
	profilePattern     = regexp.MustCompile(`^\[\s*(?:profile\s+)?(.*?)\s*\]`)
	settingPattern     = regexp.MustCompile(`^(?:export\s+|set\s+|\$[Ee]nv:)?([\w .-]+?)\s*[=:]\s*(?:"(.*?)"|'(.*?)'|(.*?))(?:\s+[#;].*)?$`)
	jsonMemberPattern  = regexp.MustCompile(`"(\w+)"\s*:\s*"([^"\\]*)"`)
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
	settings, err := readSettings(text)
	switch {
	case err != nil:
	case errLibrary != nil && indirectKeyPattern.MatchString(text):
		err = errLibrary
	case errLibrary == nil && len(settings) == 0: // an empty profile is for a service without authentication
	default:
		v, err = findKeys(settings)
	}
	if err != nil {
		return v, credentialsError{fmt.Errorf("credentials file %s: %w", f.Filename, err)}
	}
	return v, nil
}

type keySetting struct {
	line        int
	name, value string
}

// readSettings accepts the downloads of providers' consoles besides the formats of readProfile.
func readSettings(text string) (settings []keySetting, err error) {
	if strings.HasPrefix(strings.TrimSpace(text), "{") {
		for i, line := range strings.Split(text, "\n") {
			for _, m := range jsonMemberPattern.FindAllStringSubmatch(line, -1) {
				settings = append(settings, keySetting{i + 1, m[1], m[2]})
			}
		}
		return settings, nil
	}
	rows, err := csv.NewReader(strings.NewReader(text)).ReadAll()
	if err != nil || len(rows) != 2 || len(rows[0]) < 2 {
		return readProfile(text)
	}
	for i, name := range rows[0] {
		settings = append(settings, keySetting{2, name, strings.TrimSpace(rows[1][i])})
	}
	return settings, nil
}

// readProfile returns the default or only profile of an INI file, or the variables of an environment file.
func readProfile(text string) ([]keySetting, error) {
	profiles, current, began := map[string][]keySetting{}, "default", 0
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		header, m := profilePattern.FindStringSubmatch(line), settingPattern.FindStringSubmatch(line)
		switch {
		case line == "" || line[0] == '#' || line[0] == ';':
		case header != nil:
			current, began = strings.ToLower(header[1]), i+1
			if profiles[current] == nil {
				profiles[current] = []keySetting{}
			}
		case m == nil:
			return nil, fmt.Errorf("line %d: expected NAME = VALUE, as in aws_access_key_id = …", i+1)
		case m[1] != "region" && m[1] != "output" && m[2]+m[3]+m[4] != "":
			profiles[current] = append(profiles[current], keySetting{i + 1, m[1], m[2] + m[3] + m[4]})
		}
	}
	if settings, ok := profiles["default"]; ok {
		return settings, nil
	}
	if len(profiles) > 1 {
		return nil, fmt.Errorf("line %d: there are several profiles: rename the right one to [default]", began)
	}
	return profiles[current], nil
}

func findKeys(settings []keySetting) (credentials.Value, error) {
	v, unknown := credentials.Value{SignerType: credentials.SignatureV4}, 0
	separators := strings.NewReplacer("_", "", "-", "", " ", "")
	for _, s := range settings {
		switch strings.TrimPrefix(separators.Replace(strings.ToLower(s.name)), "aws") {
		case "accesskeyid", "accesskey", "keyid":
			v.AccessKeyID = s.value
		case "secretaccesskey", "secretkey", "applicationkey":
			v.SecretAccessKey = s.value
		case "sessiontoken":
			v.SessionToken = s.value
		default:
			unknown = cmp.Or(unknown, s.line)
			continue
		}
		if strings.IndexAny(s.value, `"'`) == 0 || strings.ContainsAny(s.value, "“”„‘’\u200b\u00a0") {
			return v, fmt.Errorf("line %d: the value has a stray quote or an invisible character: copy it again", s.line)
		}
	}
	missing := "aws_access_key_id"
	if v.AccessKeyID != "" {
		missing = "aws_secret_access_key"
	}
	switch {
	case v.AccessKeyID != "" && v.SecretAccessKey != "":
		return v, nil
	case unknown > 0:
		return v, fmt.Errorf("line %d: the name is unknown, and %s is missing", unknown, missing)
	case len(settings) > 0:
		return v, fmt.Errorf("line %d: %s is missing or empty beside this key", settings[0].line, missing)
	}
	return v, fmt.Errorf("it has no keys: add the lines %s = … and aws_secret_access_key = …", missing)
}
