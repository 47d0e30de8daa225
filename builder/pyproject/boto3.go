package pyproject

import (
	"context"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

var boto3ImportPattern = regexp.MustCompile(`(?m)^\s*(from |import ([\w. ]+, *)*)(boto3|botocore)\b`)

// boto3Dependencies maps the distributions that boto3 needs to their modules.
var boto3Dependencies = map[string]string{
	"botocore":        "botocore",
	"jmespath":        "jmespath",
	"python-dateutil": "dateutil",
	"s3transfer":      "s3transfer",
	"six":             "six.py",
	"urllib3":         "urllib3",
}

// addBoto3 installs boto3 for a handler that imports it without declaring it, because Lambda preinstalls it.
func (c *collector) addBoto3(ctx context.Context) error {
	if !c.ProvidesBoto3 || !c.lacksImportedBoto3() {
		return nil
	}

	// The project's own versions stay, and must not be mixed with the files of others.
	r := &requirements{dir: c.Dir, file: "Lambda's runtime (boto3)", specifiers: []string{"boto3"}}
	var present []string
	installed := c.vendoredVersions()
	for _, name := range slices.Sorted(maps.Keys(boto3Dependencies)) {
		if version := installed[name]; version != "" {
			r.lockedVersions = append(r.lockedVersions, name+"=="+version)
			present = append(present, boto3Dependencies[name])
		}
	}
	r.cacheKeyInput = []byte("boto3 " + strings.Join(r.lockedVersions, " "))

	site, err := c.install(ctx, r)
	if err != nil {
		// The import may be optional. If it is not, the start fails.
		c.warn("the code imports boto3, which is left out: %v", err)
		return ctx.Err()
	}

	c.warn("boto3 %s is added, because Lambda preinstalls it: list it in %s to choose its version", installedVersions(site)["boto3"], requirementsFile)
	return c.addInstalledPackages(site, present)
}

func (c *collector) lacksImportedBoto3() bool {
	for _, dir := range c.Path {
		if _, ok := c.Files[path.Join(dir, "boto3/__init__.py")]; ok {
			return false
		}
	}

	for name, text := range c.Files {
		isOwnModule := path.Ext(name) == ".py" && !isWithinDir(name, LibDir) && !testFilePattern.MatchString(name)
		if isOwnModule && boto3ImportPattern.Match(text) {
			return true
		}
	}
	return false
}
