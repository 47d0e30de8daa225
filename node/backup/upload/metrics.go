package upload

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/blob"
)

type metrics struct {
	uploads, bytes        *prometheus.CounterVec
	lag, forks, uncovered *prometheus.Desc
}

func newMetrics() metrics {
	const service = " Label service: its name in s3_services."
	return metrics{
		uploads: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "perigee_backup_uploads_total",
			Help: "Objects that this node has sent to a destination of continuous backup." + service + " Label outcome: ok, failed.",
		}, []string{"service", "outcome"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "perigee_backup_uploaded_bytes_total",
			Help: "Bytes that this node has stored at a destination of continuous backup." + service,
		}, []string{"service"}),
		lag: prometheus.NewDesc("perigee_backup_lag_seconds",
			"Age of the oldest change that this node has yet to upload to a destination, or 0."+service+" Label kind: records, code, state.", []string{"service", "kind"}, nil),
		forks: prometheus.NewDesc("perigee_backup_forks",
			"Forked streams and rival epochs at a destination that await an operator's choice."+service, []string{"service"}, nil),
		uncovered: prometheus.NewDesc("perigee_backup_uncovered",
			"1 for data that continuous backup omits while it is enabled. Label reason: rules (no destination is allowed), "+
				"s3_blobs (a blob store is in S3), restored (it has been off since a restore). Label name: the function, FUNCTION/STORE or the service.", []string{"reason", "name"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (s *Service) Describe(to chan<- *prometheus.Desc) {
	s.metrics.uploads.Describe(to)
	s.metrics.bytes.Describe(to)
	to <- s.metrics.lag
	to <- s.metrics.forks
	to <- s.metrics.uncovered
}

// Collect implements prometheus.Collector.
func (s *Service) Collect(to chan<- prometheus.Metric) {
	s.metrics.uploads.Collect(to)
	s.metrics.bytes.Collect(to)
	report := s.Report()
	for service, r := range report {
		to <- prometheus.MustNewConstMetric(s.metrics.forks, prometheus.GaugeValue, float64(len(r.Forks)), service)
		lags := map[string]perigee.Duration{"code": 0, "state": 0}
		if r.Records != nil {
			lags["records"] = r.Records.Lag
		}
		for _, p := range r.Files {
			lags["code"] = max(lags["code"], p.Lag)
		}
		for _, p := range r.Groups {
			lags["state"] = max(lags["state"], p.Lag)
		}
		for kind, lag := range lags {
			to <- prometheus.MustNewConstMetric(s.metrics.lag, prometheus.GaugeValue, time.Duration(lag).Seconds(), service, kind)
		}
	}
	status := s.Status(map[perigee.NodeID]Report{s.cfg.Self: report})
	for reason, names := range map[string][]string{"rules": status.Uncovered, "s3_blobs": status.External, "restored": status.Suspended} {
		for _, name := range names {
			to <- prometheus.MustNewConstMetric(s.metrics.uncovered, prometheus.GaugeValue, 1, reason, name)
		}
	}
}

type measuredBucket struct {
	Bucket
	ok, failed, bytes prometheus.Counter
}

func (m metrics) measure(service string, b Bucket) Bucket {
	return measuredBucket{b, m.uploads.WithLabelValues(service, "ok"), m.uploads.WithLabelValues(service, "failed"), m.bytes.WithLabelValues(service)}
}

func (b measuredBucket) Create(ctx context.Context, key string, data []byte) error {
	err := b.Bucket.Create(ctx, key, data)
	if err == nil {
		b.ok.Inc()
		b.bytes.Add(float64(len(data)))
	} else if ctx.Err() == nil && !errors.Is(err, blob.ErrPrecondition) {
		b.failed.Inc()
	}
	return err
}
