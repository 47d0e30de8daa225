package configs

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// S3Service is a bucket of an S3 service, which a manifest selects with store = "s3:NAME".
type S3Service struct {
	Name          string `toml:"name"`
	Endpoint      string `toml:"endpoint"`       // URL without a path
	Bucket        string `toml:"bucket"`         // it must exist
	Prefix        string `toml:"prefix"`         // prefix of all keys; "" = none
	Region        string `toml:"region"`         // Perigee's region in which the service keeps its data
	SigningRegion string `toml:"signing_region"` // the service's own name for its region; "" = from the endpoint, or us-east-1
	Credentials   string `toml:"credentials"`    // path of a file in the format of ~/.aws/credentials; relative = beside the settings file
}

var (
	s3BucketPattern = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)
	s3PrefixPattern = regexp.MustCompile(`^([\w-][\w.-]*(/|$))*$`)
)

// checkS3 never quotes an endpoint, because it may contain a password.
func (n Node) checkS3(ps *strict.Problems) {
	for i, s := range n.S3Services {
		key := fmt.Sprintf("s3_services[%d].", i)
		if err := perigee.CheckLabel(s.Name); err != nil {
			ps.Add(key+"name", "%v", err)
		} else if slices.ContainsFunc(n.S3Services[:i], func(other S3Service) bool { return other.Name == s.Name }) {
			ps.Add(key+"name", "another service is named %s too", s.Name)
		}
		if u, err := url.Parse(s.Endpoint); err != nil || u.Hostname() == "" || (u.Scheme != "https" && u.Scheme != "http") || u.User != nil || len(u.Path) > 1 || u.RawQuery != "" {
			ps.Add(key+"endpoint", `invalid URL: write "https://HOST" or "https://HOST:PORT", without a bucket or credentials`)
		}
		if !s3BucketPattern.MatchString(s.Bucket) {
			ps.Add(key+"bucket", "%.80q is not a valid name of an S3 bucket", s.Bucket)
		}
		if !s3PrefixPattern.MatchString(s.Prefix) {
			ps.Add(key+"prefix", `%.80q is not a valid prefix: use a path like "perigee/production"`, s.Prefix)
		}
		if perigee.CheckLabel(s.Region) != nil {
			ps.Add(key+"region", `name the region in which the service keeps its data, such as "fra": the placement rules of functions are checked against it`)
		}
		if s.Credentials == "" {
			ps.Add(key+"credentials", "name a file with aws_access_key_id and aws_secret_access_key below [default]")
		}
	}
}
