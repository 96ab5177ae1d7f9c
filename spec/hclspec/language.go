package hclspec

import (
	"slices"

	"github.com/ramhq/ram/spec"
)

func (r *reader) readCluster(name string, b *block) *spec.Cluster {
	c := spec.NewCluster(name)
	b.readMembers(clusterMembers(c))
	b.close()
	// This default depends on the mode and the nodes, so it is known only now.
	if !b.isSet("replication.sync_standbys") {
		c.SetDefaultSyncStandbys()
	}
	return c
}

func clusterMembers(c *spec.Cluster) []member {
	newNode := func(i int) spec.Node { return spec.NewNode("", i+1) }
	return slices.Concat([]member{
		sourceBlock(&c.Source),
		implicit("postgres", postgresMembers(&c.Postgres)...),
		labeledByIndex("node", &c.Nodes, newNode, nodeMembers),
		implicit("replication", replicationMembers(&c.Replication)...),
		implicit("failover", failoverMembers(&c.Failover)...),
		optional("api", &c.API, spec.NewAPI(), apiMembers),
		optional("pooler", &c.Pooler, spec.NewPooler(), poolerMembers),
		optional("endpoint", &c.Endpoint, spec.Endpoint{}, endpointMembers),
		labeled("slot", &c.Slots, spec.Slot{}, slotMembers),
	}, objectMembers(c), []member{
		labeled("repository", &c.Repositories, spec.NewRepository(""), repositoryMembers),
		optional("archive", &c.Archive, spec.Archive{}, archiveMembers),
		labeled("backup", &c.Backups, spec.NewBackup(""), backupMembers),
		optional("bootstrap", &c.Bootstrap, spec.Bootstrap{}, bootstrapMembers),
		labeled("notify", &c.Notify, spec.NewNotify(""), notifyMembers),
		labeled("maintenance_window", &c.MaintenanceWindows, spec.NewMaintenanceWindow(""), windowMembers),
		optional("drift", &c.Drift, spec.Drift{}, driftMembers),
		collection("protect", &c.Protect, `["data", "backups"]`, nil),
		attr("release_to", &c.ReleaseTo),
	})
}

// sourceBlock returns the member for the source block, whose label is its kind instead of a name.
func sourceBlock(field **spec.Source) member {
	read := func(kind string, b *block) {
		source := readValue(b, spec.NewSource(), sourceMembers)
		switch {
		case b.grammarOnly:
			// The block has no source text; it is read only to list its attributes.
		case kind != spec.SourceGit:
			b.r.errorAt(b.header, `write source "git"`, "there is no source of the kind %q", kind)
		case *field != nil:
			b.r.errorAt(b.header, "remove one of them", "the cluster has a second source block")
		default:
			*field = &source
		}
	}
	return innerBlocks{
		func(b *block) { b.named("source", read) },
		func(w writer) {
			if *field != nil {
				w.block("source", spec.SourceGit).writeMembers(sourceMembers(*field), sourceMembers(new(spec.NewSource())))
			}
		},
	}
}

func sourceMembers(s *spec.Source) []member {
	return []member{
		attr("url", &s.URL).required(`url = "ssh://git@git.example.org/ops/databases.git"`).
			checkedBy(rejectSecretURL("write the URL without credentials, and name them with token_file or ssh_key_file")),
		attr("branch", &s.Branch),
		attr("tag", &s.Tag),
		attr("path", &s.Path),
		collection("var_files", &s.VarFiles, `["env/prod.vars"]`, nil),
		attr("interval", &s.Interval),
		attr("timeout", &s.Timeout),
		attr("ssh_key_file", &s.SSHKeyFile),
		attr("known_hosts_file", &s.KnownHostsFile),
		attr("token_file", &s.TokenFile),
		attr("ca_file", &s.CAFile),
		attr("webhook_secret_file", &s.WebhookSecretFile),
		attr("allowed_signers", &s.AllowedSigners),
		attr("require_approval_for", &s.RequireApprovalFor),
	}
}

func postgresMembers(p *spec.Postgres) []member {
	return []member{
		attr("version", &p.Version).required("the major version, such as version = 15"),
		attr("locale", &p.Locale),
		attr("bin_dir", &p.BinDir),
		attr("wal_dir", &p.WALDir),
		attr("user", &p.User),
		attr("tls", &p.TLS),
		attr("rollback_window", &p.RollbackWindow),
		attr("tls_ca_file", &p.TLSCAFile),
		collection("parameters", &p.Parameters, `{ work_mem = "64MB" }`, (*block).rejectLiteralSecret),
		collection("hba", &p.HBA, `["host all all 10.0.0.0/8 scram-sha-256"]`, (*block).rejectHBASecret),
		attr("hba_first", &p.HBAFirst),
		collection("ident", &p.Ident, `["admins ann postgres"]`, nil),
		resourcesBlock(&p.Resources),
	}
}

func resourcesBlock(r *spec.Resources) member {
	return implicit("resources", attr("memory", &r.Memory), attr("cpus", &r.CPUs))
}

func nodeMembers(n *spec.Node) []member {
	// A delayed standby is never promoted. These two checks run when their attribute is read, which must be after
	// priority.
	implyPriority := func(b *block, _ string) {
		if n.Delay > 0 && !b.isSet("priority") {
			n.Priority = 0
		}
	}
	// spec.Cluster.Validate cannot distinguish an explicit default from an omitted attribute.
	rejectDefaultPriority := func(b *block, _ string) {
		if n.Witness && b.isSet("priority") && n.Priority == spec.DefaultPriority {
			b.invalid("priority", "remove it, or remove witness = true",
				"%s is a witness and never primary, so it has no priority", b.title)
		}
	}
	return []member{
		attr("id", &n.ID),
		attr("host", &n.Host).required(`the address that the other nodes reach, such as host = "10.0.0.11"`),
		attr("zone", &n.Zone),
		attr("site", &n.Site),
		attr("priority", &n.Priority),
		attr("upstream", &n.Upstream),
		attr("delay", &n.Delay).checkedBy(implyPriority),
		attr("data_dir", &n.DataDir),
		attr("wal_dir", &n.WALDir),
		attr("min_free_space", &n.MinFreeSpace),
		attr("workers", &n.Workers),
		attr("witness", &n.Witness).checkedBy(rejectDefaultPriority),
		attr("wal", &n.WAL),
		attr("wal_limit", &n.WALLimit),
		collection("parameters", &n.Parameters, `{ work_mem = "64MB" }`, (*block).rejectLiteralSecret),
		collection("tags", &n.Tags, `{ rack = "r1" }`, (*block).rejectPublicSecret),
		resourcesBlock(&n.Resources),
		implicit("ports",
			attr("postgres", &n.Ports.Postgres),
			attr("api", &n.Ports.API),
			attr("raft", &n.Ports.Raft),
			attr("metrics", &n.Ports.Metrics),
			attr("health", &n.Ports.Health),
		),
	}
}

func replicationMembers(r *spec.Replication) []member {
	return []member{
		attr("mode", &r.Mode),
		attr("sync_standbys", &r.SyncStandbys),
		attr("survive", &r.Survive),
		attr("on_standby_loss", &r.OnStandbyLoss),
		attr("max_lag", &r.MaxLag),
		attr("drop_undeclared_slots", &r.DropUndeclaredSlots),
		attr("clone_from", &r.CloneFrom),
		attr("clone_max_rate", &r.CloneMaxRate),
	}
}

func failoverMembers(f *spec.Failover) []member {
	return []member{
		attr("automatic", &f.Automatic),
		attr("detect", &f.Detect),
		attr("lease", &f.Lease),
		attr("restart_timeout", &f.RestartTimeout),
		attr("prewarm", &f.Prewarm),
	}
}

func apiMembers(a *spec.API) []member {
	// spec.Cluster.Validate cannot distinguish an empty list from an omitted attribute.
	rejectEmpty := func(b *block, name string) {
		if len(a.Allow) == 0 {
			b.invalid(name, "remove it to allow all addresses", "allow is empty, which could mean all addresses or none")
		}
	}
	return []member{
		collection("allow", &a.Allow, `["10.0.0.0/8"]`, nil).checkedBy(rejectEmpty),
		collection("block", &a.Block, `["10.0.0.0/8"]`, nil),
		attr("rate_limit", &a.RateLimit),
		attr("max_connections", &a.MaxConnections),
		attr("tls_cert_file", &a.TLSCertFile),
		attr("tls_key_file", &a.TLSKeyFile),
	}
}

func poolerMembers(p *spec.Pooler) []member {
	// In spec.Pooler, zero means the default, so only the parser can detect an explicit zero.
	rejectZero := func(b *block, name string) {
		if p.MaxLag == 0 {
			b.invalid(name, `write a size such as "16MB", which is the default`,
				"max_lag is 0, and a standby always receives WAL a moment later")
		}
	}
	return []member{
		attribute{name: "port", field: &p.Port, alwaysWritten: true},
		attr("read_port", &p.ReadPort),
		attr("max_lag", &p.MaxLag).checkedBy(rejectZero),
		attr("mode", &p.Mode),
		attr("max_client_conn", &p.MaxClientConn),
		attr("pool_size", &p.PoolSize),
		attr("hold_timeout", &p.HoldTimeout),
		attr("hold_timeout_action", &p.HoldTimeoutAction),
		optional("hook", &p.Hook, spec.PoolerHook{}, hookMembers),
	}
}

func hookMembers(h *spec.PoolerHook) []member {
	command := func(name string, field *[]string) member {
		a := collection(name, field, `["/usr/local/bin/`+name+`-pgbouncer"]`, (*block).rejectSecretArgument)
		return a.required("a command, such as " + a.example)
	}
	return []member{command("hold", &h.Hold), command("resume", &h.Resume)}
}

func endpointMembers(e *spec.Endpoint) []member {
	return []member{
		collection("names", &e.Names, `["db.example.org"]`, nil),
		attr("address", &e.Address),
		collection("site_addresses", &e.SiteAddresses, `{ west = "10.1.0.10" }`, nil),
		collection("command", &e.Command, `["/usr/local/bin/move-address"]`, (*block).rejectSecretArgument),
	}
}

func slotMembers(s *spec.Slot) []member {
	return []member{attr("plugin", &s.Plugin), attr("database", &s.Database)}
}

func repositoryMembers(r *spec.Repository) []member {
	return []member{
		attr("url", &r.URL).required(`url = "file:///srv/backups" or another of its forms`),
		attr("compression", &r.Compression),
		attr("storage_class", &r.StorageClass),
		attr("wal_storage_class", &r.WALStorageClass),
		attr("as_of", &r.AsOf),
		optional("object_lock", &r.ObjectLock, spec.ObjectLock{}, func(l *spec.ObjectLock) []member {
			return []member{attr("mode", &l.Mode).required(`mode = "governance"`), attr("days", &l.Days).required("days = 30")}
		}),
		optional("encryption", &r.Encryption, spec.Encryption{}, func(e *spec.Encryption) []member {
			return []member{
				attr("key_file", &e.KeyFile).required(`key_file = "/etc/ram/backup.key"`),
				attr("allow_unauthenticated", &e.AllowUnauthenticated),
			}
		}),
	}
}

func repositoryName(field *string) member {
	return attr("repository", field).required(`repository = "main"`)
}

func schedule(field *string, example string) member {
	return attr("schedule", field).required(`a cron line, such as schedule = "` + example + `"`)
}

func archiveMembers(a *spec.Archive) []member {
	return []member{repositoryName(&a.Repository), collection("copy_to", &a.CopyTo, `["offsite"]`, nil)}
}

func backupMembers(b *spec.Backup) []member {
	var keep []member
	for _, a := range b.Keep.Attributes() {
		keep = append(keep, attr(a.Name, a.Value))
	}
	return []member{
		repositoryName(&b.Repository),
		schedule(&b.Schedule, "0 2 * * *"),
		attr("timezone", &b.Timezone),
		attr("from", &b.From),
		attr("max_rate", &b.MaxRate),
		implicit("keep", keep...),
		optional("verify", &b.Verify, spec.Verify{}, func(v *spec.Verify) []member {
			return []member{schedule(&v.Schedule, "0 5 * * 0")}
		}),
	}
}

func bootstrapMembers(b *spec.Bootstrap) []member {
	return []member{
		optional("restore", &b.Restore, spec.NewRestore(), func(r *spec.Restore) []member {
			return []member{
				repositoryName(&r.Repository),
				attr("backup", &r.Backup),
				attr("target_time", &r.TargetTime),
				attr("accept_gap", &r.AcceptGap),
				attr("if_exists", &r.IfExists),
			}
		}),
		optional("existing", &b.Existing, spec.NewExisting(), func(e *spec.Existing) []member {
			return []member{
				attr("system_identifier", &e.SystemIdentifier).
					required(`system_identifier = "7301122334455667788"; pg_controldata shows it`),
				attr("superuser", &e.Superuser),
				attr("switchover_to", &e.SwitchoverTo),
			}
		}),
	}
}

func notifyMembers(n *spec.Notify) []member {
	return []member{
		attr("url", &n.URL).
			checkedBy(rejectSecretURL("write the address into a file on every voter and name it with url_file")),
		attr("url_file", &n.URLFile),
		attr("format", &n.Format),
		attr("token_file", &n.TokenFile),
		collection("command", &n.Command, `["/usr/local/bin/page"]`, (*block).rejectSecretArgument),
		collection("events", &n.Events, `["failover", "backup"]`, nil),
	}
}

func windowMembers(w *spec.MaintenanceWindow) []member {
	return []member{
		schedule(&w.Schedule, "0 2 * * *"),
		attr("duration", &w.Duration).required(`duration = "2h"`),
		attr("timezone", &w.Timezone),
	}
}

func driftMembers(d *spec.Drift) []member {
	return []member{
		collection("report", &d.Report, `["postgres.parameters.log_*"]`, nil),
		collection("ignore", &d.Ignore, `["postgres.parameters.work_mem"]`, nil),
		attr("interval", &d.Interval),
	}
}
