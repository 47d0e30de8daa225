package sqlapi

import (
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
)

// This file has the environment variables by which libSQL and S3Variables clients find a function's storage.

const (
	// S3Host is where a guest reaches its blob stores with S3's API. A store's name precedes it, or starts the path.
	S3Host = "blob.s3.internal"
	// S3Region is the region that clients are told to sign for. It says nothing about where the data is.
	S3Region = "us-east-1"
	// AccessKeyID is the same for all clients.
	AccessKeyID = "perigee"

	// placeholder satisfies clients that insist on a credential. The node knows a guest without one.
	placeholder = "unused"
)

// VariablesFor returns the variables of a container, as NAME=VALUE. Those that select a database or a store are set only if the
// manifest leaves no choice.
func VariablesFor(m *perigee.Manifest) (env []string) {
	if names := slices.Collect(maps.Keys(m.SQL)); len(names) == 1 && !m.HasTenants() {
		env = SQLVariables("http://"+names[0]+".sql.internal", placeholder)
	}
	if len(m.Blobs) > 0 {
		env = append(env, S3Variables("http://"+S3Host, placeholder, slices.Collect(maps.Keys(m.Blobs)))...)
	}
	return env
}

// SQLVariables returns the variables for one database.
func SQLVariables(url, token string) []string {
	return []string{
		"DATABASE_URL=" + url, "DATABASE_AUTH_TOKEN=" + token,
		"LIBSQL_URL=" + url, "LIBSQL_AUTH_TOKEN=" + token,
		"TURSO_DATABASE_URL=" + url, "TURSO_AUTH_TOKEN=" + token,
	}
}

// S3Variables returns the variables for an endpoint with some buckets.
func S3Variables(url, secret string, buckets []string) []string {
	env := []string{
		"AWS_ENDPOINT_URL_S3=" + url,
		"AWS_ACCESS_KEY_ID=" + AccessKeyID, "AWS_SECRET_ACCESS_KEY=" + secret,
		"AWS_REGION=" + S3Region, "AWS_DEFAULT_REGION=" + S3Region,
	}
	if len(buckets) == 1 {
		env = append(env, "BUCKET_NAME="+buckets[0])
	}
	return env
}
