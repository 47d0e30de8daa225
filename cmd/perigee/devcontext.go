package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee/cmd/perigee/dev"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/join"
)

// devContext is the context of one session of `perigee dev`. A file lock reserves its name, so that the name is free again
// even after the session was killed.
type devContext struct {
	name, dir string
	lock      *os.File
}

// claimDevContext reserves the first of the names dev, dev-2, dev-3 and so on that belongs to neither a running session nor a
// login.
func claimDevContext() (*devContext, error) {
	home, err := configHomeDir()
	if err != nil {
		return nil, err
	}
	locks := filepath.Join(home, "locks")
	if err := os.MkdirAll(locks, 0o700); err != nil {
		return nil, err
	}

	for n := 1; ; n++ {
		c := &devContext{name: dev.ContextName}
		if n > 1 {
			c.name = fmt.Sprintf("%s-%d", dev.ContextName, n)
		}
		if c.dir, err = contextDir(c.name); err != nil {
			return nil, err
		}
		if c.lock, err = os.OpenFile(filepath.Join(locks, c.name), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
			return nil, err
		}

		// If the file system has no locks, any existing context may belong to a running session.
		err := osfile.TryLock(c.lock)
		isAbandoned := err == nil && exists(filepath.Join(c.dir, dev.CAFile))
		_, errContext := os.Stat(c.dir)
		isUnused := errContext != nil && !errors.Is(err, osfile.ErrLocked)
		if isAbandoned || isUnused {
			return c, nil
		}
		c.release()
	}
}

// save implements dev.Config.SaveContext.
func (c *devContext) save(in *join.LoggedIn) (dir string, remove func(), err error) {
	saved, err := loadContext(c.name)
	if err == nil && saved.Cluster == in.Cluster { // other commands may be reading the key
		saved.Addrs = in.Addrs
		err = saved.save()
	} else {
		err = saveContextIn(c.dir, in)
	}
	if err != nil {
		return "", nil, err
	}

	return c.dir, func() {
		if saved, err := loadContext(c.name); err == nil && saved.Cluster == in.Cluster { // a login may have replaced it
			os.RemoveAll(c.dir)
		}
	}, nil
}

// release frees the name. The file stays, because two sessions could otherwise lock different files of the same name.
func (c *devContext) release() { c.lock.Close() }
