// Package lambdaapi serves the Runtime API of AWS Lambda to the program in a container. That program, called the
// runtime, asks for an event, runs its handler, posts the result, and asks again. Package lambda converts between
// these events and HTTP.
//
// A Function holds the settings of a revision, and an Instance talks to one process. The caller owns the processes, and
// gives each Instance one request at a time. An Instance owns the goroutines of its HTTP server until it is closed.
package lambdaapi

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/jobs"
)

// These limits are those of AWS Lambda.
const (
	maxPayloadBytes = 6 << 20
	maxStreamBytes  = 200 << 20
	maxTimeout      = 15 * time.Minute // applies if the manifest turns the timeout off
)

// Function is the immutable configuration of a revision.
type Function struct {
	name           string
	memory         perigee.Bytes
	timeout        time.Duration
	triggerTimeout time.Duration
	taskRoot       string               // this applies if the image names none
	events         perigee.LambdaEvents // its routes are sorted by precedence
}

// NewFunction reads the manifest of a container.
func NewFunction(m *perigee.Manifest) *Function {
	f := &Function{name: m.Name, memory: m.Limits.Memory, timeout: cmp.Or(time.Duration(m.Limits.Timeout), maxTimeout)}
	f.triggerTimeout = cmp.Or(jobs.Timeout(m), maxTimeout)
	f.taskRoot = "/var/task"
	if m.Container.Add != "" {
		f.taskRoot = "/app"
	}
	if m.Container.Events != nil {
		f.events = *m.Container.Events
		f.events.Routes = slices.SortedStableFunc(slices.Values(f.events.Routes), func(a, b perigee.LambdaRoute) int {
			return slices.Compare(routeRank(a), routeRank(b))
		})
	}
	return f
}

// Env completes a list of NAME=VALUE pairs with the variables of a Lambda function. Only the address of the API
// replaces a value in the list.
func (f *Function) Env(apiAddr string, env []string) []string {
	const apiVariable = "AWS_LAMBDA_RUNTIME_API="
	env = slices.DeleteFunc(slices.Clone(env), func(pair string) bool { return strings.HasPrefix(pair, apiVariable) })
	defined := map[string]string{}
	for _, pair := range env {
		name, value, _ := strings.Cut(pair, "=")
		defined[name] = value
	}
	region := cmp.Or(defined["AWS_REGION"], defined["AWS_DEFAULT_REGION"], "us-east-1")
	for _, variable := range [][2]string{
		{"AWS_LAMBDA_FUNCTION_NAME", f.name},
		{"AWS_LAMBDA_FUNCTION_VERSION", "$LATEST"},
		{"AWS_LAMBDA_FUNCTION_MEMORY_SIZE", strconv.Itoa(int(f.memory / perigee.MiB))},
		{"AWS_LAMBDA_INITIALIZATION_TYPE", "on-demand"},
		{"AWS_LAMBDA_LOG_GROUP_NAME", "/aws/lambda/" + f.name},
		{"AWS_LAMBDA_LOG_STREAM_NAME", "$LATEST"},
		{"AWS_REGION", region},
		{"AWS_DEFAULT_REGION", region},
		{"AWS_EC2_METADATA_DISABLED", "true"}, // an SDK without credentials then fails at once
		{"AWS_XRAY_CONTEXT_MISSING", "LOG_ERROR"},
		{"LAMBDA_TASK_ROOT", f.taskRoot},
		{"LAMBDA_RUNTIME_DIR", "/var/runtime"},
	} {
		if _, ok := defined[variable[0]]; !ok {
			env = append(env, variable[0]+"="+variable[1])
		}
	}
	return append(env, apiVariable+apiAddr)
}
