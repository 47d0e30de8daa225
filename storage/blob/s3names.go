package blob

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"time"
	"unicode"

	"github.com/minio/minio-go/v7"
)

// An object in a service has the key that the function gave it, below the store's prefix, so that other tools can work
// with it. Some services treat keys as paths, where "a//b" is "a/b" and ".." leaves the store. A segment that is empty or
// has only dots therefore gets three more dots.

const dotPadding = "..."

func onlyDots(segment string) bool { return strings.Trim(segment, ".") == "" }

func escapeKey(key string) string {
	segments := strings.Split(key, "/")
	for i, segment := range segments {
		if onlyDots(segment) {
			segments[i] += dotPadding
		}
	}
	return strings.Join(segments, "/")
}

// unescapeKey reports false for a name that escapeKey does not return, such as another tool's marker of a folder.
func unescapeKey(name string) (key string, ok bool) {
	segments := strings.Split(name, "/")
	for i, segment := range segments {
		if onlyDots(segment) {
			if segments[i], ok = strings.CutSuffix(segment, dotPadding); !ok {
				return "", false
			}
		}
	}
	return strings.Join(segments, "/"), true
}

// escapePrefix returns a prefix of the names of all keys with a prefix. Other names may have it too.
func escapePrefix(prefix string) string {
	folder, rest := "", prefix
	if i := strings.LastIndexByte(prefix, '/'); i >= 0 {
		folder, rest = escapeKey(prefix[:i])+"/", prefix[i+1:]
	}
	if onlyDots(rest) {
		return folder
	}
	return folder + rest
}

// checkS3Text refuses backslashes, which some services turn into slashes, and characters that XML cannot carry.
func checkS3Text(text string) error {
	if strings.ContainsFunc(text, isUnsafeInS3) {
		return &Error{http.StatusBadRequest, codeInvalidKey, fmt.Sprintf("invalid key %.80q: a key in S3 cannot have a backslash or a control character", text)}
	}
	return nil
}

func isUnsafeInS3(c rune) bool {
	isNoncharacter := c == 0xfffe || c == 0xffff
	return c == '\\' || unicode.IsControl(c) || isNoncharacter
}

// S3's user metadata has lower-case names and ASCII values. Everything else is in the header extrasHeader, as an extras in
// JSON and Base64.
const (
	userMetadataPrefix = "X-Amz-Meta-"
	extrasHeader       = userMetadataPrefix + "Perigee"
)

type extras struct {
	Custom    map[string]string `json:"customMetadata,omitempty"`
	Checksums map[string]string `json:"checksums,omitempty"`
	Untyped   bool              `json:"untyped,omitempty"` // the Content-Type is only the client library's default
	Original  *original         `json:"original,omitempty"`
}

var (
	plainName  = regexp.MustCompile(`^[a-z0-9]+(-[a-z0-9]+)*$`)
	plainValue = regexp.MustCompile(`^[!-<>-~]+( [!-<>-~]+)*$`) // without =, with which an encoded word starts
	md5ETag    = regexp.MustCompile(`^[0-9a-f]{32}$`)
)

func putOptionsOf(p PutOptions) minio.PutObjectOptions {
	m := p.Metadata
	o := minio.PutObjectOptions{
		ContentType:          m.HTTP.ContentType,
		ContentLanguage:      m.HTTP.ContentLanguage,
		ContentDisposition:   m.HTTP.ContentDisposition,
		ContentEncoding:      m.HTTP.ContentEncoding,
		CacheControl:         m.HTTP.CacheControl,
		UserMetadata:         map[string]string{},
		DisableContentSha256: true,
	}
	if m.HTTP.CacheExpiry != 0 {
		o.Expires = time.UnixMilli(m.HTTP.CacheExpiry)
	}
	rest := extras{Custom: map[string]string{}, Checksums: m.Checksums, Untyped: m.HTTP.ContentType == ""}
	if p.original != nil {
		rest.Original = &original{p.original.ETag, p.original.Uploaded}
	}
	for name, value := range m.Custom {
		if name != "perigee" && plainName.MatchString(name) && plainValue.MatchString(value) {
			o.UserMetadata[userMetadataPrefix+name] = value
		} else {
			rest.Custom[name] = value
		}
	}
	if encoded, _ := json.Marshal(rest); string(encoded) != "{}" { // all fields can be encoded
		o.UserMetadata[extrasHeader] = base64.RawURLEncoding.EncodeToString(encoded)
	}
	return o
}

// describe converts the response to a HEAD or GET, or an entry of a listing. Version is the service's own entity tag.
func describe(key string, info minio.ObjectInfo) *Object {
	etag := strings.Trim(info.ETag, `"`)
	o := &Object{
		Key:      key,
		Size:     info.Size,
		ETag:     etag,
		Version:  etag,
		Uploaded: info.LastModified.Truncate(time.Second).UnixMilli(),
	}
	if info.Headers == nil {
		return o
	}
	for name, field := range o.HTTP.headers() {
		*field = info.Headers.Get(name)
	}
	if !info.Expires.IsZero() {
		o.HTTP.CacheExpiry = info.Expires.UnixMilli()
	}
	o.Custom, o.Checksums = map[string]string{}, map[string]string{}
	if md5ETag.MatchString(etag) && !strings.Contains(info.Headers.Get("X-Amz-Server-Side-Encryption"), "kms") {
		o.Checksums["md5"] = etag
	}
	for name, value := range info.UserMetadata {
		o.Custom[strings.ToLower(name)] = value
	}
	var rest extras
	if encoded, err := base64.RawURLEncoding.DecodeString(info.Headers.Get(extrasHeader)); err == nil && json.Unmarshal(encoded, &rest) == nil {
		delete(o.Custom, "perigee")
		maps.Copy(o.Custom, rest.Custom)
		maps.Copy(o.Checksums, rest.Checksums)
		if rest.Original != nil {
			o.ETag, o.Uploaded = rest.Original.ETag, rest.Original.Uploaded
		}
		if rest.Untyped {
			o.HTTP.ContentType = ""
		}
	}
	return o
}
