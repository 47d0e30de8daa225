package node_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// refusedPrograms raise the error themselves, because a real refusal takes 20 seconds.
var refusedPrograms = map[string]string{
	"js": `export default {
  /** @type {(request: Request) => Response} */
  fetch(request) {
    if (request.url.endsWith('/fail')) throw new Error(%q);
    return new Response('ok');
  },
};`,
	"py": `from typing import Callable

async def app(scope: dict, receive: Callable, send: Callable) -> None:
    if scope['type'] != 'http':
        return
    if scope['path'] == '/fail':
        raise OSError(%q)
    await send({'type': 'http.response.start', 'status': 200, 'headers': []})
    await send({'type': 'http.response.body', 'body': b'ok'})
`,
}

func TestUncaughtBufferRefusalGets503(t *testing.T) {
	need.Long(t)
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "ams"}, CodeDir: enginetest.CodeDir(t)})

	for language, program := range refusedPrograms {
		for mode, setting := range map[string]string{"default": "", "single": "isolation = 'single'"} {
			name, dir := language+"-"+mode, t.TempDir()
			t.Run(name, func(t *testing.T) {
				manifest := fmt.Appendf(nil, "name = %q\nsource = 'app.%s'\nplacement.pin = ['fra']\n%s", name, language, setting)
				noError(t, os.WriteFile(filepath.Join(dir, "perigee.toml"), manifest, 0o600))
				noError(t, os.WriteFile(filepath.Join(dir, "app."+language), fmt.Appendf(nil, program, buffers.ErrExhausted), 0o600))
				p, err := project.Load(dir, project.Options{})
				noError(t, err)
				archive, err := p.Pack(nil)
				noError(t, err)
				deploy(t, f, function{p.Manifest, archive})

				for _, gateway := range f.Members() {
					client, url := f.Client(gateway), "https://"+name+".localhost/"
					eventually(t, time.Minute, "the function", func() error {
						resp, err := client.Get(url)
						if err != nil {
							return err
						}
						defer resp.Body.Close()
						if resp.StatusCode != http.StatusOK {
							return fmt.Errorf("status %s", resp.Status)
						}
						return nil
					})
					wantBufferRefusal(t, client, url+"fail")
				}
			})
		}
	}
}

func wantBufferRefusal(t *testing.T, client *http.Client, url string) {
	resp, err := client.Get(url)
	if err != nil {
		t.Error(err)
		return
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	namesCause := strings.Contains(string(body), "memory for large results") && strings.Contains(resp.Header.Get(edgeproxy.ReceiptHeader), "node-buffers")
	if resp.StatusCode != http.StatusServiceUnavailable || !namesCause {
		t.Errorf("%s: %s %v %q, %v", url, resp.Status, resp.Header, body, err)
	}
}
