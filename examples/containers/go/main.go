// Countdown streams one number every tenth of a second: /?from=10
package main

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/aws/aws-lambda-go/events"
	"github.com/aws/aws-lambda-go/lambda"
)

func main() { lambda.Start(countDown) }

func countDown(request events.LambdaFunctionURLRequest) (*events.LambdaFunctionURLStreamingResponse, error) {
	from, err := strconv.ParseUint(cmp.Or(request.QueryStringParameters["from"], "3"), 10, 8)
	if err != nil {
		return nil, err
	}
	body, w := io.Pipe()
	go func() {
		defer w.Close()
		for n := from; n > 0; n-- {
			fmt.Fprintln(w, n)
			time.Sleep(100 * time.Millisecond)
		}
	}()
	return &events.LambdaFunctionURLStreamingResponse{Headers: map[string]string{"Content-Type": "text/plain"}, Body: body}, nil
}
