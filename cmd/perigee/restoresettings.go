package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/pelletier/go-toml/v2"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/node/backup/restore"
)

const (
	oldSettingsDir    = "old-settings"
	removedCredential = "REMOVED"
)

// settingsForBackup returns the settings that differ from the defaults, without credentials. It does not copy the file, whose
// comments may contain some.
func settingsForBackup(n configs.Node) string {
	for _, credential := range []*string{&n.ACMEEAB, &n.ACMEDNSKey} {
		if *credential != "" {
			*credential = removedCredential
		}
	}
	n.TraceEndpoint, n.ACMEDirectory = withoutCredentials(n.TraceEndpoint), withoutCredentials(n.ACMEDirectory)
	n.NATSServers = slices.Clone(n.NATSServers)
	for i, server := range n.NATSServers {
		n.NATSServers[i] = withoutCredentials(server)
	}
	changed, values, defaults := map[string]any{}, reflect.ValueOf(n), reflect.ValueOf(configs.Default())
	for i := range values.NumField() {
		if value := values.Field(i).Interface(); !reflect.DeepEqual(value, defaults.Field(i).Interface()) {
			changed[values.Type().Field(i).Tag.Get("toml")] = value
		}
	}
	text, err := toml.Marshal(changed)
	if err != nil {
		return fmt.Sprintf("# The settings could not be saved: %v\n", err)
	}
	return fmt.Sprintf("# Settings from a backup. Credentials read %s, and the files that settings name are not included.\n%s", removedCredential, text)
}

func withoutCredentials(address string) string {
	u, err := url.Parse(address)
	if err != nil || (u.Host == "" && address != "") {
		return removedCredential
	}
	if u.User != nil {
		u.User = url.User(removedCredential)
	}
	if u.RawQuery != "" {
		u.RawQuery = removedCredential
	}
	return u.String()
}

// saveOldSettings writes the settings of the old nodes beside the new node.toml. They are not applied, because their addresses
// and paths belong to other machines.
func (m *restoredCluster) saveOldSettings(ctx context.Context, source *restore.Source) error {
	if source.Offsite == nil {
		return nil
	}
	data, err := source.NodeData(ctx)
	if err != nil || len(data.Settings) == 0 {
		return err
	}
	m.OldSettings = filepath.Join(filepath.Dir(m.Config), oldSettingsDir)
	if err := os.MkdirAll(m.OldSettings, 0o700); err != nil {
		return err
	}
	for id, text := range data.Settings {
		if err := os.WriteFile(filepath.Join(m.OldSettings, filepath.Base(string(id))+".toml"), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}
