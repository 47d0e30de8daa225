package s3api

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"
)

type level int

const (
	onService level = iota
	onBucket
	onObject
)

type operation struct {
	level      level
	method     string
	selector   string // a parameter that the request must have, or ""
	parameters string // the further parameters that it may have
	serve      func(*call) (*http.Response, error)
}

const responseOverrides = "response-content-type response-content-language response-content-disposition response-content-encoding response-cache-control response-expires"

// operations is searched in order. S3 selects most operations by a parameter, so an unknown one must never be ignored: a PUT
// with ?acl would replace the object.
var operations = []operation{
	{onService, "GET", "", "prefix max-buckets continuation-token", (*call).listBuckets},

	{onBucket, "GET", "location", "", emptyDocument("LocationConstraint")},
	{onBucket, "GET", "versioning", "", emptyDocument("VersioningConfiguration")},
	{onBucket, "GET", "uploads", "prefix max-uploads key-marker upload-id-marker", (*call).listUploads},
	{onBucket, "GET", "list-type", "prefix delimiter max-keys encoding-type start-after continuation-token fetch-owner", (*call).listObjects},
	{onBucket, "GET", "", "prefix delimiter max-keys encoding-type marker", (*call).listObjects},
	{onBucket, "HEAD", "", "", (*call).confirmBucket},
	{onBucket, "PUT", "", "", (*call).confirmBucket},
	{onBucket, "POST", "delete", "", (*call).deleteObjects},

	{onObject, "POST", "uploads", "", (*call).createUpload},
	{onObject, "PUT", "uploadId", "partNumber", (*call).putPart},
	{onObject, "GET", "uploadId", "max-parts part-number-marker", (*call).listParts},
	{onObject, "POST", "uploadId", "", (*call).completeUpload},
	{onObject, "DELETE", "uploadId", "", (*call).abortUpload},
	{onObject, "GET", "tagging", "", (*call).getTags},
	{onObject, "GET", "", responseOverrides, (*call).getObject},
	{onObject, "HEAD", "", responseOverrides, (*call).getObject},
	{onObject, "PUT", "", "", (*call).putObject},
	{onObject, "DELETE", "", "", (*call).deleteObject},
}

// restrictedHeaders has the values that a store can honour, by the start of a header's name.
var restrictedHeaders = map[string][]string{
	"X-Amz-Acl":                        {"private", "bucket-owner-full-control"},
	"X-Amz-Storage-Class":              {"STANDARD"},
	"X-Amz-Bucket-Object-Lock-Enabled": {"false"},
	"X-Amz-Grant-":                     nil,
	"X-Amz-Server-Side-Encryption":     nil,
	"X-Amz-Copy-Source-Server-Side-":   nil,
	"X-Amz-Object-Lock-":               nil,
	"X-Amz-Tagging":                    {"COPY", "REPLACE"}, // the values of X-Amz-Tagging-Directive
	"X-Amz-Website-Redirect-Location":  nil,
	"X-Amz-Write-Offset-Bytes":         nil,
	"X-Amz-If-Match-":                  nil,
	"Content-Range":                    nil,
}

func (c *call) operation() (*operation, error) {
	target, method := onService, cmp.Or(c.Method, http.MethodGet)
	if c.key != "" {
		target = onObject
	} else if c.bucket != "" {
		target = onBucket
	}
	for i := range operations {
		op := &operations[i]
		if op.level == target && op.method == method && op.accepts(c) {
			return op, c.checkHeaders(op)
		}
	}
	return nil, notImplemented("this operation: %s with the parameters %.40q", method, slices.Sorted(maps.Keys(c.query)))
}

func (op *operation) accepts(c *call) bool {
	for name := range c.query {
		if name != op.selector && !slices.Contains(strings.Fields(op.parameters), name) {
			return false
		}
	}
	return op.selector == "" || c.query.Has(op.selector)
}

func (c *call) checkHeaders(op *operation) error {
	for name := range c.Header {
		value := c.Header.Get(name)
		for prefix, allowed := range restrictedHeaders {
			if strings.HasPrefix(name, prefix) && value != "" && !slices.Contains(allowed, value) {
				return notImplemented("the header %s with this value: leave it out", name)
			}
		}
		if (name == "If-Match" || name == "If-None-Match") && !op.acceptsConditions() {
			return notImplemented("%s on this operation: only PutObject and CopyObject write conditionally", name)
		}
	}
	return nil
}

func (op *operation) acceptsConditions() bool {
	isPlainPut := op.method == "PUT" && op.selector == ""
	return op.method == "GET" || op.method == "HEAD" || isPlainPut
}

// emptyDocument answers for a setting that has S3's default.
func emptyDocument(element string) func(*call) (*http.Response, error) {
	return func(c *call) (*http.Response, error) { return c.respondXML(element, "") }
}

// confirmBucket also answers CreateBucket, which many tools send before their first upload.
func (c *call) confirmBucket() (*http.Response, error) { return c.respond(http.StatusOK) }
