package processtest

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func testWrittenFiles(t *testing.T, c cluster) {
	c.deploy("files", inWDC, `container.disk = "64MiB"`, `container.scratch = ["/index/"]`)
	if got := c.get("fra-1", "files/peer").body; strings.Count(got, "172.17.0.1") != 3 {
		t.Errorf("the client's address and the trusted proxies are %q", got)
	}
	for _, name := range []string{"/index/a.db", "/srv/shop.db", "/srv/uploads/cv"} {
		c.request("fra-1", http.MethodPut, "files/save?"+name, "content")
	}
	const named = `the database "/srv/shop.db" and the new files in "/srv/uploads"`
	c.awaitProblem("wdc-1", admin.ProblemContainerFiles, "loses "+named)
	c.await("the warning for a deploy", func() bool {
		hints, _ := c.Member("fra-1").Client().Hints(t.Context(), "files")
		return strings.Contains(fmt.Sprint(hints), named)
	})

	before := c.get("wdc-1", "files").body
	if got := c.request("wdc-1", http.MethodPut, "files/save?/tmp/body", strings.Repeat("x", 96<<20)); got.status != http.StatusRequestEntityTooLarge {
		t.Errorf("an upload beyond the limit: %d %s", got.status, got.body)
	}
	photo, status := strings.Repeat("x", 900<<10), http.StatusOK
	for i := 0; i < 80 && status == http.StatusOK; i++ {
		status = c.request("wdc-1", http.MethodPut, fmt.Sprint("files/save?/tmp/", i), photo).status
	}
	if status != http.StatusRequestEntityTooLarge {
		t.Errorf("many smaller uploads beyond the limit: %d", status)
	}
	if c.get("wdc-1", "files").body != before {
		t.Error("the upload has ended the instance")
	}
	c.request("fra-1", http.MethodPost, "files/exit", "x")
	c.awaitLog("files", "erases "+named)

	_, err := c.tryDeploy(admin.DeployOptions{}, "emulator", inWDC, `env.EXEC_AS = "aws-lambda-rie"`)
	if err == nil || !strings.Contains(err.Error(), "Lambda emulator") {
		t.Errorf("an entry script that starts the emulator: %v", err)
	}
}

func testUploadDuringReplacement(t *testing.T, c cluster) {
	set := func(value string) {
		if _, _, err := c.Operator().SetSecret(t.Context(), "album", "GREETING", []byte(value), &perigee.Policy{}); err != nil {
			t.Fatal(err)
		}
	}
	set("old")
	c.deploy("album", `secrets = ["GREETING"]`, `limits.timeout = "2m"`)
	body, upload := io.Pipe()
	defer upload.Close()
	client, done := c.client("fra-1"), make(chan error, 1)
	go func() {
		resp, err := client.Post("https://album.localhost/save?/uploads/slow", "multipart/form-data", body)
		if err == nil {
			resp.Body.Close()
		}
		done <- err
	}()
	upload.Write(make([]byte, 1<<20))
	c.request("fra-1", http.MethodPut, "album/save?/album.db", "content")
	const erased = `album loses the database "/album.db"`
	c.awaitProblem("fra-1", admin.ProblemContainerFiles, erased)
	set("new")
	c.awaitGreeting("album", "new")
	c.awaitProblem("fra-1", admin.ProblemContainerFiles, erased)
	upload.Close()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	c.awaitProblem("fra-1", admin.ProblemContainerFiles, `album loses the new files in "/uploads"`) // the new instance has the file
}
