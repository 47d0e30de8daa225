//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/perigee-edge/perigee/internal/test/freeport"
)

// etcdCluster is three etcd processes with default settings, and the official gRPC client connected to their leader.
type etcdCluster struct {
	members []*exec.Cmd
	client  *clientv3.Client
}

func startEtcd(ctx context.Context, dir, host string) (_ *etcdCluster, err error) {
	program, err := exec.LookPath("etcd")
	if err != nil {
		return nil, errors.New("etcd is not on PATH: run `micromamba create -y -p DIR -c conda-forge etcd` and add DIR/bin to PATH")
	}
	var names, peerURLs, clientURLs, initial []string
	for i := range 3 {
		peer, errPeer := freeport.Addr(host)
		client, errClient := freeport.Addr(host)
		if err := errors.Join(errPeer, errClient); err != nil {
			return nil, err
		}
		names, peerURLs, clientURLs = append(names, fmt.Sprint("etcd-", i)), append(peerURLs, "http://"+peer), append(clientURLs, "http://"+client)
		initial = append(initial, names[i]+"="+peerURLs[i])
	}
	log, err := os.Create(filepath.Join(dir, "etcd.log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	e := &etcdCluster{}
	defer func() {
		if err != nil {
			e.stop()
		}
	}()
	for i, name := range names {
		member := exec.Command(program, "--name", name, "--data-dir", filepath.Join(dir, name), "--initial-cluster", strings.Join(initial, ","),
			"--listen-peer-urls", peerURLs[i], "--initial-advertise-peer-urls", peerURLs[i],
			"--listen-client-urls", clientURLs[i], "--advertise-client-urls", clientURLs[i])
		member.Stdout, member.Stderr = log, log
		if err := member.Start(); err != nil {
			return nil, err
		}
		e.members = append(e.members, member)
	}
	return e, await(ctx, func() error { return e.connectToLeader(ctx, clientURLs) })
}

func (e *etcdCluster) connectToLeader(ctx context.Context, urls []string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for _, url := range urls {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, Logger: zap.NewNop()})
		if err != nil {
			return err
		}
		if status, err := client.Status(ctx, url); err == nil && status.Leader == status.Header.MemberId {
			fmt.Fprintln(os.Stderr, "etcd", status.Version)
			e.client = client
			return nil
		}
		client.Close()
	}
	return errors.New("etcd has no leader")
}

func (e *etcdCluster) put(ctx context.Context, key string) error {
	_, err := e.client.Put(ctx, key, string(make([]byte, valueSize)))
	return err
}

func (e *etcdCluster) stop() {
	if e.client != nil {
		e.client.Close()
	}
	for _, member := range e.members {
		_ = member.Process.Kill()
		_ = member.Wait() // reports the signal
	}
}
