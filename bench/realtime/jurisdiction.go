//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/test/survive"
)

// measureJurisdiction uses objects of the EU from three continents, and searches the disks for their names, IDs, data and logs.
func (b *bench) measureJurisdiction(ctx context.Context, dir string) error {
	return b.withCluster(ctx, dir, voters, func(c *survive.Cluster) error {
		gateways, err := deployMoves(ctx, c)
		if err != nil {
			return err
		}
		traces := [][]byte{[]byte("customer eu-"), []byte("CONTENT OF CUSTOMER")}
		for i := range b.scaled(30) {
			id, err := useEuropeanObject(ctx, c, gateways[i%voters], fmt.Sprint("eu-", i))
			if err != nil {
				return err
			}
			traces = append(traces, id, hex.AppendEncode(nil, id))
		}
		if err := sleep(ctx, 70*time.Second); err != nil { // Alarms run, and the nodes save their statistics.
			return err
		}
		c.Kill()
		var found [voters][]string
		for i := range found {
			if found[i], err = filesWith(string(c.DataDir(i)), traces); err != nil {
				return err
			}
		}
		inside, outside := found[0], slices.Concat(found[1:]...)
		printFigure("eu_files_inside", float64(len(inside)))
		printFigure("eu_files_outside", float64(len(outside)))
		if len(inside) == 0 || len(outside) > 0 {
			return fmt.Errorf("the objects should be only in Frankfurt, and are in %q", found)
		}
		return nil
	})
}

// useEuropeanObject fills an object, tries to move it out of the EU, and returns the start of its ID.
func useEuropeanObject(ctx context.Context, c *survive.Cluster, gateway server, name string) ([]byte, error) {
	if _, err := gateway.awaitCall(ctx, name, "store"); err != nil {
		return nil, err
	}
	object := []string{movesFunction, "Ledger", "customer " + name, "--jurisdiction", "eu", "--json"}
	move := c.Command(ctx, slices.Concat([]string{"objects", "move"}, object, []string{"syd"})...)
	if err := move.Run(); err == nil {
		return nil, errors.New("an object of the EU was moved to Sydney")
	}
	text, err := c.Command(ctx, append([]string{"objects", "show"}, object...)...).Output()
	var shown struct{ ID string }
	if err := errors.Join(err, json.Unmarshal(text, &shown)); err != nil {
		return nil, fmt.Errorf("show %s: %w", name, err)
	}
	return hex.DecodeString(fmt.Sprintf("%.12s", shown.ID))
}

// filesWith returns the files below a directory that contain any of the patterns.
func filesWith(dir string, patterns [][]byte) (files []string, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		if slices.ContainsFunc(patterns, func(p []byte) bool { return bytes.Contains(content, p) }) {
			files = append(files, path)
		}
		return err
	})
	return files, err
}
