package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/xml"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/cmd/perigee/storeproxy"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const proxyHelp = "The proxy listens on 127.0.0.1 and acts with your key. Clients need a token that is new for each run.\n" +
	"It prints the environment variables for them, and runs until it is interrupted. With a COMMAND, it runs\n" +
	"that with the variables instead, and exits with its status."

func newSQLProxy(t *clusterTarget) *cobra.Command {
	c := &cobra.Command{
		Use:     "proxy FUNCTION DATABASE [-- COMMAND...]",
		Short:   "Offer a database to libSQL clients on this machine",
		Long:    proxyHelp,
		Example: "  perigee sql proxy shop main\n  perigee sql proxy shop main -- npx drizzle-kit studio\n  perigee sql proxy sites tenants/acme",
		RunE: func(cmd *cobra.Command, args []string) error {
			link, token := t.link(args[0], args[1]), rand.Text()
			defer link.Close()
			client, err := link.Client(cmd.Context())
			if err != nil {
				return err
			}
			probe := &sqltool.Conn{Database: sqltool.Database{Client: client, Function: args[0], Name: args[1]}}
			if err := probe.Open(cmd.Context()); err != nil {
				return err
			}
			probe.Close()
			declared, err := declarationOf(cmd.Context(), probe.Database)
			if err != nil {
				return err
			}
			handler := storeproxy.NewSQL(link, args[1], declared.MigrationsTable, token)
			defer handler.Close()
			return t.serveProxy(cmd, args, handler, func(url string) []string { return sqlapi.SQLVariables(url, token) })
		},
	}
	return withPortFlag(c)
}

// declarationOf returns the live revision's declaration of a database or a tenant. It is empty if there is none.
func declarationOf(ctx context.Context, db sqltool.Database) (perigee.Database, error) {
	fn, _, err := db.Client.Function(ctx, db.Function)
	if errors.Is(err, admin.ErrNotFound) {
		return perigee.Database{}, nil
	} else if err != nil {
		return perigee.Database{}, err
	}
	name, _, _ := strings.Cut(db.Name, "/")
	declared := fn.Live.Manifest.SQL
	return declared[manifest.DeclaredName(declared, name)], nil
}

func newBlobProxy(t *clusterTarget) *cobra.Command {
	c := &cobra.Command{
		Use:     "proxy FUNCTION [STORE] [-- COMMAND...]",
		Short:   "Offer blob stores to S3 clients on this machine",
		Long:    proxyHelp + "\n\nEach of the function's stores is a bucket, unless you name one.\nThe variables also define the rclone remote perigee.",
		Example: "  perigee blob proxy shop\n  perigee blob proxy shop photos -- rclone sync ./photos perigee:photos",
		RunE: func(cmd *cobra.Command, args []string) error {
			operands, _ := splitAtDash(cmd, args)
			handler := &storeproxy.S3{Link: t.link(args[0], ""), Store: strings.Join(operands[1:], ""), Secret: rand.Text()}
			defer handler.Link.Close()
			buckets, err := listBuckets(cmd.Context(), handler)
			if err != nil {
				return err
			}
			return t.serveProxy(cmd, args, handler, func(url string) []string {
				const remote = "RCLONE_CONFIG_PERIGEE_"
				return append(sqlapi.S3Variables(url, handler.Secret, buckets),
					remote+"TYPE=s3", remote+"PROVIDER=Other", remote+"ENDPOINT="+url,
					remote+"ACCESS_KEY_ID="+sqlapi.AccessKeyID, remote+"SECRET_ACCESS_KEY="+handler.Secret)
			})
		},
	}
	return withPortFlag(c)
}

func withPortFlag(c *cobra.Command) *cobra.Command {
	c.Flags().Uint16("port", 0, "listen on this `PORT` (default: a free one)")
	return c
}

// link connects as stateClient does, as often as necessary. database may be "".
func (t *clusterTarget) link(function, database string) *storeproxy.Link {
	var cluster perigee.ClusterID
	return &storeproxy.Link{Function: function, Dial: func(ctx context.Context) (*admin.Client, func(), error) {
		own := *t
		own.closeConn = nil
		p, err := own.stateClient(ctx, function)
		if err == nil && cluster != "" && p.Cluster != cluster {
			err = errors.New("another cluster was selected since the proxy started: start it again")
		}
		var db sqltool.Database
		if err == nil {
			db, err = own.databaseVia(ctx, p, function, database)
		}
		if err != nil {
			own.close()
			return nil, nil, err
		}
		cluster = p.Cluster
		return db.Client, own.close, nil
	}}
}

func listBuckets(ctx context.Context, proxy *storeproxy.S3) ([]string, error) {
	client, err := proxy.Link.Client(ctx)
	if err != nil {
		return nil, err
	}
	resp, err := client.S3(ctx, proxy.Link.Function, proxy.Store, remote.BlobRequest(http.MethodGet, url.Values{}, nil))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var list struct {
		Names []string `xml:"Buckets>Bucket>Name"`
	}
	err = xml.NewDecoder(resp.Body).Decode(&list)
	return list.Names, err
}

// serveProxy serves until it is interrupted, or the command in args has ended.
func (t *clusterTarget) serveProxy(cmd *cobra.Command, args []string, handler http.Handler, variables func(url string) []string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:"+cmd.Flag("port").Value.String())
	if err != nil {
		return fmt.Errorf("%w: choose another --port", err)
	}
	server, failed := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}, make(chan error, 1)
	defer server.Close()
	go func() { failed <- server.Serve(listener) }()

	env := variables("http://" + listener.Addr().String())
	if _, command := splitAtDash(cmd, args); len(command) > 0 {
		return runWithVariables(cmd, command, env)
	}
	byName := map[string]string{}
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		byName[name] = value
	}
	if err := t.printResult(cmd, byName, "%s", shellAssignments(env)); err != nil {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "listening on %s; press Ctrl-C to stop\n", listener.Addr())
	select {
	case <-cmd.Context().Done():
		return nil
	case err := <-failed:
		return err
	}
}

// shellAssignments returns the lines that set variables in sh, or on Windows in PowerShell.
func shellAssignments(env []string) string {
	var lines strings.Builder
	for _, variable := range env {
		if name, value, _ := strings.Cut(variable, "="); runtime.GOOS == "windows" {
			fmt.Fprintf(&lines, "$env:%s = '%s'\n", name, value)
		} else {
			fmt.Fprintf(&lines, "export %s\n", variable)
		}
	}
	return lines.String()
}

func runWithVariables(cmd *cobra.Command, command, env []string) error {
	child := exec.CommandContext(cmd.Context(), command[0], command[1:]...)
	child.Stdin, child.Stdout, child.Stderr = cmd.InOrStdin(), cmd.OutOrStdout(), suggest.Verbatim(cmd.ErrOrStderr())
	child.Env = slices.Concat(os.Environ(), env, bypassWebProxy())
	child.WaitDelay = 10 * time.Second
	err := subprocess.RunInTerminal(child)
	switch exit, exited := errors.AsType[*exec.ExitError](err); {
	case err != nil && cmd.Context().Err() != nil:
		return statusInterrupted
	case exited && exit.ExitCode() > 0:
		return exitStatus(exit.ExitCode())
	}
	return err
}

// bypassWebProxy returns the variables that keep clients such as boto3 from sending their data and their token to HTTP_PROXY.
func bypassWebProxy() []string {
	hosts := cmp.Or(os.Getenv("no_proxy"), os.Getenv("NO_PROXY"))
	if hosts == "*" {
		return nil
	}
	hosts = strings.TrimPrefix(hosts+",127.0.0.1", ",")
	return []string{"no_proxy=" + hosts, "NO_PROXY=" + hosts}
}
