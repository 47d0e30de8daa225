package main

import (
	"net/http"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/admin"
)

func newTrigger(t *clusterTarget) *cobra.Command {
	return newCommandGroup("trigger", "Test trigger handlers", newTriggerTest(t))
}

func newTriggerTest(t *clusterTarget) *cobra.Command {
	var data string
	var headers []string
	c := &cobra.Command{
		Use:   "test FUNCTION PATH",
		Short: "Send a sample event to a trigger's handler",
		Long: "Send a sample event for the trigger with the given path and print the response, as `perigee invoke` does.\n" +
			"The event is neither queued nor retried. For a webhook, it is the request that the function receives after\n" +
			"the signature has been verified. See docs/write/triggers.md for the event formats.",
		Example: "  perigee trigger test digest /collect -d '{\"text\": \"hello\"}'\n  perigee trigger test shop /paid -d @invoice.json",
		RunE: withFunctionClient(t.clientInsideResidency, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			r, err := newRequest(cmd, http.MethodPost, args[1], data, append(headers, edgeproxy.HeaderTrigger+": test"))
			if err != nil {
				return err
			}
			return t.invoke(cmd, p, args[0], r)
		}),
	}
	f := c.Flags()
	f.StringVarP(&data, "data", "d", "", "use `BODY` instead of the sample body; \"@FILE\" reads a file, \"@-\" standard input")
	f.StringArrayVarP(&headers, "header", "H", nil, "add a `HEADER`, such as \"X-GitHub-Event: push\"; can be repeated")
	return c
}
