package storeproxy

import (
	"context"
	"crypto/subtle"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/storage/sqldb/hrana"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const maxStreams = 256

// SQL serves one database with Hrana. Each stream is a request to the node, so the end of this process rolls its transactions back.
type SQL struct {
	streams         *hrana.Server
	database, token string
}

// NewSQL returns the handler for the clients that have a bearer token. migrationsTable may be "" for the default.
func NewSQL(link *Link, database, migrationsTable, token string) *SQL {
	open := func(name string) hrana.Conn {
		return &remoteConn{
			link:            link,
			migrationsTable: migrationsTable,
			conn:            sqltool.Conn{Database: sqltool.Database{Function: link.Function, Name: name}},
		}
	}
	return &SQL{streams: &hrana.Server{Open: open, MaxStreams: maxStreams}, database: database, token: token}
}

// ServeHTTP implements http.Handler.
func (s *SQL) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, body := s.answer(r)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client may have left
}

func (s *SQL) answer(r *http.Request) (status int, body []byte) {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	hasToken := strings.EqualFold(scheme, "Bearer") && subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) == 1
	if !hasToken && !hrana.IsVersionProbe(r) {
		refusal := hrana.Error{
			Status:  http.StatusUnauthorized,
			Code:    "UNAUTHORIZED",
			Message: "the auth token is missing or wrong: each run of the proxy has a new one",
		}
		return refusal.Response()
	}
	return s.streams.Serve(r, s.database)
}

// Close rolls the open transactions back.
func (s *SQL) Close() { s.streams.Close() }

// remoteConn implements hrana.Conn.
type remoteConn struct {
	link            *Link
	conn            sqltool.Conn
	migrationsTable string
}

func (c *remoteConn) Run(ctx context.Context, request *sqlapi.Request) *sqlapi.Response {
	if e := request.CheckKeepsMigrations(c.migrationsTable); e != nil {
		return &sqlapi.Response{Error: e, Transaction: request.Transaction}
	}
	if err := c.connect(ctx); err != nil {
		return &sqlapi.Response{Error: sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.Unavailable, "%v", err)}
	}
	c.conn.InTransaction = request.Transaction
	resp, err := c.conn.Run(ctx, *request)
	if resp == nil {
		return &sqlapi.Response{Error: sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.UnknownOutcome, "%v", err)}
	}
	return resp
}

// connect tries twice, because the link's node may have stopped since its last check.
func (c *remoteConn) connect(ctx context.Context) (err error) {
	for range 2 {
		if c.conn.Client, err = c.link.Client(ctx); err != nil {
			return err
		}
		if err = c.conn.Open(ctx); err == nil {
			return nil
		}
		c.link.suspect()
	}
	return err
}

func (c *remoteConn) Close() { c.conn.Close() }
