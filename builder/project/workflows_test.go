package project

import "testing"

const (
	orderBinding = `"workflows": [{"binding": "X", "name": "order", "class_name": "Order"}]`
	orderExport  = `"exports": {"Order": {"type": "workflow", "name": "order", "schedules": "0 3 * * 2"}}`
)

func TestWorkflowGetsAClassBindingsAndTriggers(t *testing.T) {
	const trigger = `{"cron":"0 3 * * 1","path":"/workflows/order/1"}`
	expectLoaded(t, workerWith(orderBinding+","+orderExport, ""), Options{}, `"class":"Order","bindings":["X"]`, trigger)
	expectLoaded(t, workerWith(orderExport, "workflows.order.steps = 7"), Options{}, `"steps":7`, trigger)
	expectLoaded(t, files{"a.js": worker, "perigee.toml": "source = 'a.js'\nworkflows.order = { class = 'Order', bindings = ['X'], schedules = ['0 3 * * 1'] }"},
		Options{}, `"workflow-order":{}`, `"type":"workflow"`, trigger)

	binding := func(members string) files {
		return workerWith(`"workflows": [{"binding": "X", "name": "order", "class_name": "Order", `+members+`}]`, "")
	}
	expectLoaded(t, binding(`"script_name": "billing"`), Options{}, `"workflow-order":{"function":"billing"}`, `!"class"`)
	expectLoaded(t, binding(`"script_name": "shop"`), Options{}, `"workflow-order":{}`)
	expectLoaded(t, binding(`"default_retention": {"success_retention": "2 hours", "error_retention": 60000}`), Options{}, `"success_retention"`, `"error_retention"`)
	expectLoaded(t, binding(`"default_retention": {"error_retention": "long"}`), Options{}, "refused", "default_retention: invalid duration")
	expectLoaded(t, binding(`"concurrency": {"limit": 2}`), Options{}, "refused", "concurrency is not supported")
}

func TestIgnoredWorkflowsDoNotRun(t *testing.T) {
	const limited = `"workflows": [{"binding": "X", "name": "order", "class_name": "Order", "concurrency": {"limit": 2}}]`
	expectLoaded(t, workerWith(limited, "wrangler.ignore = ['X']"), Options{}, `!"workflow`)
	expectLoaded(t, workerWith(orderBinding+","+orderExport, "wrangler.bindings.X = './a.js'"), Options{}, `!"workflow`, `"type":"module"`, "will not run on its schedule")
	expectLoaded(t, workerWith(orderExport, "wrangler.ignore = ['Order']"), Options{}, `!"workflow`, "!will not run")

}
