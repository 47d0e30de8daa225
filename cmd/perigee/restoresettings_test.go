package main

import (
	"reflect"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/configs"
)

func TestSettingsInABackupAreCompleteExceptForCredentials(t *testing.T) {
	n := configs.Default()
	n.OutboundAllow, n.HTTP3, n.Memory, n.Containers.Socket = []string{"10.0.0.0/8"}, false, perigee.GiB, "sandbox.sock"
	n.DrainTimeout *= 3
	n.S3Services = []configs.S3Service{{Name: "vault", Endpoint: "https://s3.example.com", Bucket: "backups", Region: "fra", Credentials: "keys"}}
	if got, err := configs.Parse("", []byte(settingsForBackup(n))); err != nil || !reflect.DeepEqual(got, n) {
		t.Errorf("got %+v, %v", got, err)
	}
	n.ACMEEAB, n.ACMEDNSKey, n.TraceEndpoint = "id:hush", "name:hmac-sha256:hush", "https://me:hush@example.com/traces?key=hush"
	n.NATSServers = []string{"nats://hush@nats.example.com", "me:hush@example.com"}
	if text := settingsForBackup(n); strings.Contains(text, "hush") || !strings.Contains(text, "nats.example.com") || !strings.Contains(n.NATSServers[0], "hush") {
		t.Errorf("got %s, and the node uses %s", text, n.NATSServers)
	}
}
