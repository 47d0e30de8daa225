package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// localContext is the name of the first context that `perigee cluster init` creates.
const localContext = "local"

// saveLocalContext creates a context that refers to the node.toml of a new cluster, so that commands work in any
// directory. The context holds no copy of the operator key. It becomes the current context unless another usable one
// is selected, because commands must not move to a different cluster unnoticed.
func saveLocalContext(config string, cluster perigee.ClusterID) (name string, selected bool, err error) {
	if config, err = filepath.Abs(config); err != nil {
		return "", false, err
	}
	name = localContext
	for i := 2; contextInUse(name, config); i++ {
		name = fmt.Sprintf("%s-%d", localContext, i)
	}
	dir, err := contextDir(name)
	if err != nil {
		return "", false, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", false, err
	}
	c := clusterContext{
		Name:    name,
		Cluster: cluster,
		Role:    string(record.TokenOperator),
		Addrs:   []string{},
		Config:  config,
	}
	if err := c.write(dir); err != nil {
		return "", false, err
	}
	if current, err := currentContext(); err == nil && current != name && contextInUse(current, config) {
		return name, false, nil
	}
	return name, true, useContext(name)
}

// contextInUse reports whether a context exists and must be kept. A local context is obsolete if its node.toml was
// deleted or has just been replaced by newConfig.
func contextInUse(name, newConfig string) bool {
	dir, err := contextDir(name)
	if err != nil {
		return false
	}
	if _, err := os.Stat(dir); err != nil {
		return false
	}
	c, err := loadContext(name)
	return err != nil || c.Config == "" || (c.Config != newConfig && exists(c.Config))
}
