package image

import (
	"context"
	"net"
	"net/http"
	"time"
)

// registryIdleTimeout ends a download that has stalled. A slow one may take any time.
const registryIdleTimeout = time.Minute

func registryTransport() http.RoundTripper {
	dialer := net.Dialer{Timeout: 15 * time.Second}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return idleTimeoutConn{c}, nil
		},
		IdleConnTimeout: registryIdleTimeout / 4,
	}
}

type idleTimeoutConn struct{ net.Conn }

func (c idleTimeoutConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(registryIdleTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}
