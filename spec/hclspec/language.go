package hclspec

import (
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/spec"
)

// The functions of this file are the grammar of the cluster block, in the order of
// the language's documentation.

func (r *reader) readCluster(name string, b *block) *spec.Cluster {
	c := spec.NewCluster(name)
	c.Source = readSourceBlock(b)
	b.block("postgres", func(b *block) { readPostgres(b, &c.Postgres) })
	position := 0
	b.named("node", func(name string, b *block) {
		position++
		n := spec.NewNode(name, position)
		readNode(b, &n)
		c.Nodes = append(c.Nodes, n)
	})
	syncWritten := false
	b.block("replication", func(b *block) { syncWritten = readReplication(b, &c.Replication) })
	b.block("failover", func(b *block) { readFailover(b, &c.Failover) })
	b.block("api", func(b *block) {
		rules := spec.NewAPI()
		readAPI(b, &rules)
		c.API = &rules
	})
	b.block("pooler", func(b *block) {
		pooler := spec.NewPooler()
		readPooler(b, &pooler)
		c.Pooler = &pooler
	})
	b.named("slot", func(name string, b *block) {
		slot := spec.Slot{Name: name}
		b.text("plugin", &slot.Plugin)
		b.text("database", &slot.Database)
		c.Slots = append(c.Slots, slot)
	})
	readObjects(b, c)
	b.named("repository", func(name string, b *block) {
		repository := spec.NewRepository(name)
		readRepository(b, &repository)
		c.Repositories = append(c.Repositories, repository)
	})
	b.block("archive", func(b *block) {
		c.Archive = &spec.Archive{}
		b.text("repository", &c.Archive.Repository)
		b.require("repository", `repository = "main"`)
	})
	b.named("backup", func(name string, b *block) {
		backup := spec.NewBackup(name)
		readBackup(b, &backup)
		c.Backups = append(c.Backups, backup)
	})
	b.block("bootstrap", func(b *block) {
		c.Bootstrap = &spec.Bootstrap{}
		b.one("restore", func(b *block) {
			restore := spec.NewRestore()
			readRestore(b, &restore)
			c.Bootstrap.Restore = &restore
		})
		b.one("existing", func(b *block) {
			existing := spec.NewExisting()
			b.text("system_identifier", &existing.SystemIdentifier)
			b.require("system_identifier", `system_identifier = "7301122334455667788"; pg_controldata shows it`)
			b.text("superuser", &existing.Superuser)
			b.text("switchover_to", &existing.SwitchoverTo)
			c.Bootstrap.Existing = &existing
		})
	})
	b.named("notify", func(name string, b *block) {
		notify := spec.NewNotify(name)
		readNotify(b, &notify)
		c.Notify = append(c.Notify, notify)
	})
	b.named("maintenance_window", func(name string, b *block) {
		c.MaintenanceWindows = append(c.MaintenanceWindows, readWindow(name, b))
	})
	b.block("drift", func(b *block) { c.Drift = readDrift(b) })
	b.strings("protect", &c.Protect, `protect = ["data", "backups"]`, nil)
	b.text("release_to", &c.ReleaseTo)
	b.close()
	if !syncWritten {
		c.SetDefaultSyncStandbys()
	}
	return c
}

// block reads a block directly inside the cluster and records its presence.
func (b *block) block(kind string, read func(*block)) {
	if b.one(kind, read) {
		b.r.written = append(b.r.written, kind)
	}
}

func readPostgres(b *block, p *spec.Postgres) {
	b.integer("version", &p.Version)
	b.require("version", "the major version, such as version = 15")
	b.text("bin_dir", &p.BinDir)
	b.text("user", &p.User)
	b.text("tls", &p.TLS)
	b.duration("rollback_window", &p.RollbackWindow)
	b.text("tls_ca_file", &p.TLSCAFile)
	b.table("parameters", &p.Parameters, `parameters = { work_mem = "64MB" }`, parameterText, b.rejectLiteralSecret)
	b.strings("hba", &p.HBA, `hba = ["host all all 10.0.0.0/8 scram-sha-256"]`, func(path string, at hcl.Range, line string, v cty.Value) {
		b.rejectHBASecret(path, at, line, v)
	})
	if len(p.HBA) == 0 {
		p.HBA = nil // an empty list is equivalent to none
	}
	b.boolean("hba_first", &p.HBAFirst)
	b.strings("ident", &p.Ident, `ident = ["admins ann postgres"]`, nil)
	if len(p.Ident) == 0 {
		p.Ident = nil
	}
}

func readNode(b *block, n *spec.Node) {
	b.integer("id", &n.ID)
	b.text("host", &n.Host)
	b.require("host", `the address that the other nodes reach, such as host = "10.0.0.11"`)
	b.text("zone", &n.Zone)
	b.integer("priority", &n.Priority)
	b.text("data_dir", &n.DataDir)
	b.size("min_free_space", &n.MinFreeSpace)
	b.boolean("witness", &n.Witness)
	b.one("ports", func(b *block) {
		b.integer("postgres", &n.Ports.Postgres)
		b.integer("api", &n.Ports.API)
		b.integer("raft", &n.Ports.Raft)
		b.integer("metrics", &n.Ports.Metrics)
		b.integer("sql", &n.Ports.SQL)
		b.integer("health", &n.Ports.Health)
	})
	b.table("parameters", &n.Parameters, `parameters = { work_mem = "64MB" }`, parameterText, b.rejectLiteralSecret)
	b.table("tags", &n.Tags, `tags = { rack = "r1" }`, plainText, b.rejectPublicSecret)
	// Validate cannot distinguish an explicit default from an omitted attribute.
	if attr := b.attrs["priority"]; attr != nil && n.Witness && n.Priority == spec.DefaultPriority {
		b.wrong("priority", attr, "remove it, or remove witness = true", "%s is a witness and never primary, so it has no priority", b.what)
	}
}

func readReplication(b *block, r *spec.Replication) (syncWritten bool) {
	mode, whenShort := string(r.Mode), string(r.OnStandbyLoss)
	b.text("mode", &mode)
	syncWritten = b.integer("sync_standbys", &r.SyncStandbys)
	b.text("on_standby_loss", &whenShort)
	b.size("max_lag", &r.MaxLag)
	b.boolean("drop_undeclared_slots", &r.DropUndeclaredSlots)
	r.Mode, r.OnStandbyLoss = spec.Mode(mode), spec.OnStandbyLoss(whenShort)
	return syncWritten
}

func readFailover(b *block, f *spec.Failover) {
	b.boolean("automatic", &f.Automatic)
	b.duration("detect", &f.Detect)
	b.duration("lease", &f.Lease)
	b.duration("restart_timeout", &f.RestartTimeout)
}

func readAPI(b *block, a *spec.API) {
	attr := b.attrs["allow"]
	b.strings("allow", &a.Allow, `allow = ["10.0.0.0/8"]`, nil)
	if a.Allow != nil && len(a.Allow) == 0 {
		b.wrong("allow", attr, "remove it to allow all addresses", "allow is empty, which could mean all addresses or none")
	}
	b.strings("block", &a.Block, `block = ["10.0.0.0/8"]`, nil)
	if len(a.Block) == 0 {
		a.Block = nil // an empty list is equivalent to none
	}
	b.integer("rate_limit", &a.RateLimit)
	b.integer("max_connections", &a.MaxConnections)
	b.text("tls_cert_file", &a.TLSCertFile)
	b.text("tls_key_file", &a.TLSKeyFile)
}

func readPooler(b *block, p *spec.Pooler) {
	b.integer("port", &p.Port)
	b.integer("read_port", &p.ReadPort)
	b.size("max_lag", &p.MaxLag)
	if attr := b.attrs["max_lag"]; attr != nil && p.MaxLag == 0 && !b.r.places.failed[b.at("max_lag")] {
		b.wrong("max_lag", attr, `write a size such as "16MB", which is the default`,
			"max_lag is 0, and a standby always receives WAL a moment later")
	}
	b.text("mode", (*string)(&p.Mode))
	b.integer("max_client_conn", &p.MaxClientConn)
	b.integer("pool_size", &p.PoolSize)
	b.duration("hold_timeout", &p.HoldTimeout)
	b.text("hold_timeout_action", (*string)(&p.HoldTimeoutAction))
	b.one("hook", func(b *block) {
		p.Hook = &spec.PoolerHook{}
		b.command("hold", &p.Hook.Hold, `hold = ["/usr/local/bin/hold-pgbouncer"]`)
		b.command("resume", &p.Hook.Resume, `resume = ["/usr/local/bin/resume-pgbouncer"]`)
		for _, name := range []string{"hold", "resume"} {
			b.require(name, fmt.Sprintf("a command, such as %s = [\"/usr/local/bin/%[1]s-pgbouncer\"]", name))
		}
	})
}

func readRepository(b *block, r *spec.Repository) {
	b.text("url", &r.URL)
	b.require("url", `url = "file:///srv/backups" or another of its forms`)
	b.text("compression", &r.Compression)
	b.text("storage_class", &r.StorageClass)
	b.text("wal_storage_class", &r.WALStorageClass)
	b.text("as_of", &r.AsOf)
	b.one("object_lock", func(b *block) {
		r.ObjectLock = &spec.ObjectLock{}
		b.text("mode", &r.ObjectLock.Mode)
		b.require("mode", `mode = "governance"`)
		b.integer("days", &r.ObjectLock.Days)
		b.require("days", "days = 30")
	})
	b.one("encryption", func(b *block) {
		r.Encryption = &spec.Encryption{}
		b.text("key_file", &r.Encryption.KeyFile)
		b.require("key_file", `key_file = "/etc/ram/backup.key"`)
		b.boolean("allow_unauthenticated", &r.Encryption.AllowUnauthenticated)
	})
}

func readBackup(b *block, backup *spec.Backup) {
	b.text("repository", &backup.Repository)
	b.require("repository", `repository = "main"`)
	b.text("schedule", &backup.Schedule)
	b.require("schedule", `a cron line, such as schedule = "0 2 * * *"`)
	b.text("timezone", &backup.Timezone)
	b.text("from", &backup.From)
	b.size("max_rate", &backup.MaxRate)
	b.one("keep", func(b *block) {
		for _, a := range backup.Keep.Attributes() {
			b.integer(a.Name, a.Value)
		}
	})
	b.one("verify", func(b *block) {
		backup.Verify = &spec.Verify{}
		b.text("schedule", &backup.Verify.Schedule)
		b.require("schedule", `a cron line, such as schedule = "0 5 * * 0"`)
	})
}

func readWindow(name string, b *block) spec.MaintenanceWindow {
	w := spec.NewMaintenanceWindow(name)
	b.text("schedule", &w.Schedule)
	b.require("schedule", `a cron line, such as schedule = "0 2 * * *"`)
	b.duration("duration", &w.Duration)
	b.require("duration", `duration = "2h"`)
	b.text("timezone", &w.Timezone)
	return w
}

func readDrift(b *block) *spec.Drift {
	var report, ignore []string
	b.strings("report", &report, `report = ["postgres.parameters.log_*"]`, nil)
	b.strings("ignore", &ignore, `ignore = ["postgres.parameters.work_mem"]`, nil)
	return &spec.Drift{Report: append([]string(nil), report...), Ignore: append([]string(nil), ignore...)} // nil if empty
}

func readRestore(b *block, restore *spec.Restore) {
	b.text("repository", &restore.Repository)
	b.require("repository", `repository = "main"`)
	b.text("backup", &restore.Backup)
	b.text("target_time", &restore.TargetTime)
	b.boolean("if_exists", &restore.IfExists)
}

func readNotify(b *block, n *spec.Notify) {
	b.text("url", &n.URL)
	if attr := b.attrs["url"]; attr != nil && n.URL != "" {
		v, _ := b.r.eval(attr.Expr)
		b.rejectReadableSecret(b.at("url"), attr.Expr.Range(), "url", "write the address into a file on every voter and name it with url_file", v)
	}
	b.text("url_file", &n.URLFile)
	b.text("format", &n.Format)
	b.text("token_file", &n.TokenFile)
	b.command("command", &n.Command, `command = ["/usr/local/bin/page"]`)
	b.strings("events", &n.Events, `events = ["failover", "backup"]`, nil)
}

// command reads an executable and its arguments.
func (b *block) command(name string, to *[]string, example string) {
	b.strings(name, to, example, func(path string, at hcl.Range, _ string, v cty.Value) {
		b.rejectReadableSecret(path, at, "this argument", "have the command read its secrets itself", v)
	})
	if len(*to) == 0 {
		*to = nil // an empty list is equivalent to none
	}
}
