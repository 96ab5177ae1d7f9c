package compare

import "slices"

// A contender is a product with its settings.
type contender struct {
	// name identifies the contender in Options and in the results. label is its name in tables and charts.
	name, label string
	color       int // see svg.Bar
	// settings describes the configuration for readers, in Markdown.
	settings string
	nodes    []string
	// archives is set if the contender has a backup repository. The default data size is then Options.BackupScale.
	archives bool
	// smallTables is the number of further tables in each database that createCopies creates. Each has five files.
	smallTables int
	// gigabytes, unless it is zero, is the size of data that compresses like real data; see loadRealisticData. Loading it
	// takes minutes, so all runs share one deployment.
	gigabytes int
	// accounts, unless it is empty, replaces realisticAccounts. pgbench's own database is then small, which loads sooner.
	accounts string
	// load, if not nil, creates the data in place of pgbench. All runs then share one deployment too.
	load func(d *deployment)
	// once is set if there is one run, whatever Options.Runs is.
	once bool
	// overrides replace the common parameters of the servers.
	overrides map[string]string
	// bridged is set if the hosts use ARP; see faults.NewBridged.
	bridged bool
	// port is the port to which applications connect at the virtual address; zero if no row needs it.
	port uint16
	// busy is set if the hosts have throttled volumes and faults.BusyParameters, and the data size is Options.BusyScale.
	busy bool
	// earlier is set if ram's programs are those in Options.Earlier.
	earlier bool
	// deploy starts the servers with an empty database, and returns the superuser's password. It is nil if each row
	// starts its own servers.
	deploy func(d *deployment) (password string)
}

// A row is one measurement.
type row struct {
	// name identifies the row in Options and in the results. label is its name in tables and charts.
	name, label string
	measure     func(d *deployment) sample
}

// A metric is one of the values in a sample.
type metric struct {
	// name is the key in a sample.
	name, title, unit string
	// total is set if the samples are added up. Otherwise their median and range are shown.
	total bool
	// moreIsBetter is set for a rate. The summary needs it to mark a loss.
	moreIsBetter bool
	// chart is the file name of the metric's chart, or empty if it has none. note is the chart's subtitle.
	chart, note string
	logarithmic bool
}

// A section is a set of rows that have the same contenders and metrics. Each metric has its own table.
type section struct {
	title string
	// method describes the measurement for readers, in Markdown.
	method     string
	contenders []*contender
	metrics    []metric
	rows       []row
	// summary is set if the section has one row, and one table with a line for each metric. It describes that table.
	summary *metric
}

var (
	threeNodes = []string{"a", "b", "c"}
	oneNode    = []string{"a"}
)

var (
	unmanaged = &contender{
		name: "postgres", label: "PostgreSQL alone", color: 4, nodes: threeNodes, deploy: deployUnmanaged,
		settings: "A primary and two standbys with replication slots, started by `pg_ctl`. A commit waits for either " +
			"standby.",
	}
	ram = &contender{
		name: "ram", label: "ram", color: 0, nodes: threeNodes, deploy: deployRam,
		settings: "Three nodes with the default `failover` and `replication` blocks. A commit waits for either standby.",
	}
	earlierRam = &contender{
		name: "earlier", label: "Earlier ram", color: 4, nodes: threeNodes, earlier: true, deploy: deployRam,
		settings: "The same with the build in `EARLIER`.",
	}
	patroniDefault = &contender{
		name: "patroni-default", label: "Patroni, default timing", color: 3, nodes: threeNodes,
		deploy: patroniTiming{ttl: 30, loopWait: 10, retryTimeout: 10, primaryStartTimeout: 300}.deploy,
		settings: "Three nodes, each with a member of etcd. `ttl` is 30, `loop_wait` 10, `retry_timeout` 10 and " +
			"`primary_start_timeout` 300, so a crashed server is restarted in place. Patroni replicates asynchronously " +
			"by default; `synchronous_mode` and `synchronous_mode_strict` are enabled here, so that an acknowledged " +
			"commit is on two hosts, as with ram. The difference is that it waits for one particular standby. " +
			"`use_pg_rewind` and `remove_data_directory_on_rewind_failure` are enabled, so that an old primary rejoins. " +
			"There is no watchdog.",
	}
	patroniFastest = &contender{
		name: "patroni-fastest", label: "Patroni, fastest timing", color: 3, nodes: threeNodes,
		deploy: patroniTiming{ttl: 20, loopWait: 1, retryTimeout: 3, primaryStartTimeout: 0}.deploy,
		settings: "The same with `ttl` 20, `loop_wait` 1 and `retry_timeout` 3, the minimums in Patroni's current " +
			"documentation, and `primary_start_timeout` 0, so a crash causes a failover. Patroni 3.0 does not enforce " +
			"these minimums, and detects a lost host sooner with a lower `ttl`.",
	}
	ramBackup = &contender{
		name: "ram-backup", label: "ram, one node", color: 0, nodes: oneNode, archives: true, deploy: deployRamBackup,
		gigabytes: 8,
		settings: "A `repository` and an `archive` block with their defaults: zstd at its fastest level, and the default " +
			"number of workers. On two cores, that is two for a backup and four for a restore.",
	}
	earlierBackup = &contender{
		name: "earlier-backup", label: "Earlier ram, one node", color: 4, nodes: oneNode, archives: true, earlier: true,
		gigabytes: 8, deploy: deployRamBackup, settings: "The same with the build in `EARLIER`.",
	}
	pgBackRest = &contender{
		name: "pgbackrest", label: "pgBackRest", color: 2, nodes: oneNode, archives: true, deploy: deployPgBackRest,
		gigabytes: 8,
		settings: "One server, started by `pg_ctl`, that archives with `archive-push`. zstd at level 1, as many processes " +
			"as ram has workers, `start-fast` and `repo1-bundle`. `repo1-block` is enabled from version 2.46 on; an " +
			"incremental backup of an earlier version copies each changed file entirely.",
	}
	baseBackup = &contender{
		name: "postgres-backup", label: "pg_basebackup", color: 3, nodes: oneNode, archives: true, gigabytes: 8,
		deploy: deployBaseBackup,
		settings: "One server that archives with `cp`, which neither compresses nor flushes. Every backup is a full one, " +
			"in the tar format, with zstd at level 1 and a worker for each core. `tar` restores all its files.",
	}
)

// contenders lists the contenders in the order of their turns.
var contenders = []*contender{
	unmanaged, ram, earlierRam, patroniDefault, patroniFastest, ramZones, ramSites, ramSitesArchive, ramDistant,
	ramWitness, ramEndpoint, ramPooler, ramDSN, patroniKeepalived, ramPooled, earlierPooled, patroniAddress,
	ramBackup, earlierBackup, pgBackRest, baseBackup, ramSmall, ramLarge, ramStaged, earlierStaged,
	ramRecovery, earlierRecovery, pgBackRestRecovery, baseBackupRecovery, ramRemote, pgBackRestRemote,
	ramOpenSmall, pgBackRestOpenSmall, ramOpen, pgBackRestOpen, ramOpenRemote, pgBackRestOpenRemote,
	ramText, pgBackRestText, ramPgbench, pgBackRestPgbench, ramVerify, pgBackRestVerify, ramNewNode, manualNewNode,
	ramBusy, earlierBusy, patroniBusy, ramSlowStore,
}

// The keys of a sample.
const (
	throughputMetric = "tps"
	outageMetric     = "outage_s"
	rejoinMetric     = "rejoin_s"
	lostMetric       = "lost_writes"
	elapsedMetric    = "elapsed_s"
	storedMetric     = "stored_mb"
)

// throughputRow is the name of the row of commit throughput.
const throughputRow = "throughput"

// sections lists the rows in the order in which they are measured and shown. Throughput is first, because faults leave
// the contenders with different caches and amounts of dead rows.
var sections = []section{
	{
		title: "Commit throughput",
		method: "pgbench runs its default transaction with 8 clients on the client host. All traffic passes through a " +
			"switch in user space, so the ratio means more than the absolute figures.",
		contenders: []*contender{ram, earlierRam, unmanaged},
		metrics:    []metric{{name: throughputMetric, title: "Transactions per second", unit: "tps", moreIsBetter: true}},
		rows:       []row{{throughputRow, "pgbench", (*deployment).measureThroughput}},
	},
	witnessSection,
	siteLatencySection,
	siteTrafficSection,
	{
		title: "Faults",
		method: "A client on a separate host commits every 5 ms through a connection string that lists all nodes. Its " +
			"timeout is 100 ms if a host fails, and 500 ms otherwise. Each fault hits the primary of a healthy cluster " +
			"after a checkpoint, at a random point of the manager's polling cycle. Under load, pgbench also runs with 8 " +
			"clients and no rate limit, and reconnects after the fault. A killed host loses all its processes; a " +
			"partition drops its packets silently. The host is restarted or reconnected after 50 more writes.\n\n" +
			"The outage is the longest interval between two acknowledged writes. All nodes are back when both standbys " +
			"stream from the primary, counted from the fault. If the old primary needs pg_rewind, this includes " +
			"copying the WAL that `wal_keep_size` retains. The acknowledged writes are then compared with the data.",
		contenders: []*contender{ram, earlierRam, patroniDefault, patroniFastest},
		metrics: []metric{
			{
				name: outageMetric, title: "Write outage", unit: "s", chart: "outages.svg", logarithmic: true,
				note: "Three hosts, a client that writes every 5 ms; logarithmic scale, shorter is better",
			},
			{
				name: rejoinMetric, title: "Time until all nodes are back", unit: "s", chart: "rejoin.svg", logarithmic: true,
				note: "From the fault until both standbys stream; logarithmic scale, shorter is better",
			},
			{name: lostMetric, title: "Acknowledged writes lost", total: true},
		},
		rows: slices.Concat(
			fault{name: "postmaster", label: "Postmaster killed", inject: (*deployment).KillPostmaster}.rows(),
			fault{
				name: "host", label: "Host killed", silent: true,
				inject: (*deployment).KillHost, repair: func(d *deployment, node string) { d.manager.start(node) },
			}.rows(),
			fault{
				name: "partition", label: "Host partitioned", silent: true,
				inject: func(d *deployment, node string) { d.Net.Cut(node) },
				repair: func(d *deployment, node string) { d.Net.Repair(node) },
			}.rows(),
			switchover.rows(),
		),
	},
	applicationSection,
	idleSection,
	lastingSection,
	stallSection,
	quorumSection,
	warmingCostSection,
	busyReadSection,
	busyWriteSection,
	replayLagSection,
	zoneSection,
	witnessFailoverSection,
	siteSwapSection,
	{
		title: "Backup and restore",
		method: "Whole commands are timed on one server that archives its WAL. The repository is an unencrypted directory " +
			"on the same file system. The data is 16 databases, each with " +
			"pgbench's largest table and text that compresses 3.6 times. A contender's runs follow each other on one server. " +
			"The growth of the repository includes the WAL that is archived during the " +
			"backup.\n\nA restore returns to the end of a backup, after which 1 % of the pages have changed. It is timed " +
			"from the start of the procedure until the restored server commits a write, and its data is checked. When they " +
			"reuse the old files, pgBackRest overwrites them (`--delta`), whereas ram copies from them and keeps them.",
		contenders: []*contender{ramBackup, earlierBackup, pgBackRest, baseBackup},
		metrics: []metric{
			{
				name: elapsedMetric, title: "Duration of backups and restores", unit: "s", chart: "backups.svg",
				note: "Whole commands on one server with a local repository; shorter is better",
			},
			{name: storedMetric, title: "Growth of the repository", unit: "MB"},
		},
		rows: []row{
			{"backup-full", "Full backup", (*deployment).measureFullBackup},
			{"backup-incremental", "Incremental backup, 1 % of pages changed", (*deployment).measureIncrementalBackup},
			{"restore-full", "Restore of all files", func(d *deployment) sample { return d.measureRestore(full) }},
			{"restore-delta", "Restore that reuses the old files", func(d *deployment) sample { return d.measureRestore(delta) }},
		},
	},
	dataKindSection,
	verificationSection,
	interferenceSection,
	workersSection,
	scalingSection,
	newNodeSection,
	stagedSection,
	recoverySection,
	openingSection,
}
