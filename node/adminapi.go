package node

import (
	"cmp"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/monitor/debugreport"
)

// initAdminAPI gives each subject of the admin API the components that it uses, so it runs after they all exist.
func (n *Node) initAdminAPI(mux *http.ServeMux) {
	// TrackWrite marks the requests that an in-place upgrade cancels.
	member := &adminapi.Member{
		Claims:     n.Claims,
		Gossip:     n.gossip,
		Control:    n.meshLink.Control,
		Access:     n.access,
		Log:        n.log,
		TrackWrite: n.trackPendingWrite,
	}

	// n.changes adds the changes that have no signed record to n.history. n.restores finds the code and state that the
	// cluster lacks and a backup could supply. Fallback returns the manifest of a previous revision that still serves.
	sql := &adminapi.SQL{
		Member:     member,
		Changes:    n.changes,
		Groups:     n.groups,
		Statements: n.sql,
		Databases:  n.sqlAdmin,
		Objects:    n.objectStore,
		Fallback:   n.groups.Fallback,
	}
	n.adminAPI = &adminapi.API{
		Member:  member,
		Traffic: n.traffic,
		Offsite: &adminapi.ContinuousBackup{Member: member, Monitor: n.monitor},
		Backups: &adminapi.Backups{
			Member:     member,
			Membership: n.membership,
			Changes:    n.changes,
			Journal:    n.history,
			State:      n.state,
			Replicator: n.replicator,
			Bundles:    n.bundleStore,
			Rollouts:   n.rollouts,
			SecretKeys: n.sealSecretKeys,
		},
		Blobs: &adminapi.Blobs{Member: member, Stores: n.blobs},
		Certs: &adminapi.Certs{Member: member, Issuer: n.certIssuer, Signer: n.webCertSigner, Shared: n.webCerts},
		Cluster: &adminapi.Cluster{
			Member:  member,
			Monitor: n.monitor,
			Link:    n.meshLink,
			Drain:   n.beginDrain,
			Upgrade: n.Upgrade,
		},
		Commands: &adminapi.Commands{
			Member:  member,
			Runner:  n.commands,
			Changes: n.changes,
			Cluster: n.membership.Genesis.Cluster,
		},
		Debug: &adminapi.Debug{
			Member: member,
			Collector: &debugreport.Collector{
				Build:    cmp.Or(n.cfg.Build, perigee.Version),
				Settings: n.cfg.publicSettings(),
				Metrics:  n.metricsRegistry,
			},
		},
		Deploys:     &adminapi.Deploys{Member: member, Replicator: n.replicator, Deployer: n.deployer},
		Domains:     &adminapi.Domains{Member: member, Service: n.domains},
		Functions:   &adminapi.Functions{Member: member, Rollouts: n.rollouts, Plans: n.plans, Logs: n.logs},
		History:     &adminapi.History{Member: member, Journal: n.history, Changes: n.changes},
		Invocations: &adminapi.Invocations{Member: member, Rollouts: n.rollouts, Serve: n.serveTarget},
		Objects:     &adminapi.Objects{Member: member, Changes: n.changes, Store: n.objectStore, Activity: n.objectActivity, Service: n.objects},
		Queues:      &adminapi.Queues{Member: member, Rollouts: n.rollouts, Queue: n.queue},
		Removals:    &adminapi.Removals{Member: member, Drain: n.drainForRemoval},
		Restores: &adminapi.Restores{
			Member:     member,
			Groups:     n.groups,
			State:      n.state,
			Replicator: n.replicator,
			Needs:      n.restores,
			Changes:    n.changes,
			Reports:    n.monitor.States,
		},
		Routing: &adminapi.Routing{
			Member:   member,
			RTT:      n.meshLink.RTT,
			Gateway:  n.proxy,
			Profiles: n.routeProfiles,
			Locator:  n.geoLocator,
		},
		Schedules: &adminapi.Schedules{Member: member, Rollouts: n.rollouts, Cron: n.cron},
		SQL:       sql,
		Startups:  &adminapi.Startups{Member: member, Runtime: n.runtime},
		State:     &adminapi.State{Member: member, Groups: n.groups, State: n.state, Changes: n.changes, Reports: n.monitor.States, SQL: sql},
		Usage:     &adminapi.Usage{Member: member, Counters: n.usage, Hours: n.hourlyUsage, Budgets: n.budgets},
	}

	// mux gets the routes that other nodes call. meshAdmin is for users, who log in through the mesh port.
	n.adminAPI.HandlePeers(mux)
	n.meshAdmin = n.adminAPI.MeshHandler()
}
