package compare

// blankAccounts is like realisticAccounts, but has the rows that pgbench generates.
const blankAccounts = `INSERT INTO pgbench_accounts
	SELECT n, (n - 1) / 100000 + 1, 0, '' FROM (SELECT generate_series(1, 3200000) AS n) AS numbers`

var (
	ramText           = withAccounts(*ramBackup, "text", realisticAccounts)
	pgBackRestText    = withAccounts(*pgBackRest, "text", realisticAccounts)
	ramPgbench        = withAccounts(*ramBackup, "pgbench", blankAccounts)
	pgBackRestPgbench = withAccounts(*pgBackRest, "pgbench", blankAccounts)
)

// withAccounts returns a variant of c with 2 GB of one kind of data.
func withAccounts(c contender, kind, accounts string) *contender {
	c.name += "-" + kind
	c.label += ", " + kind
	c.gigabytes = 2
	c.accounts = accounts
	return &c
}

const (
	incrementalMetric       = "incremental_s"
	incrementalStoredMetric = "incremental_mb"
)

var dataKindSection = section{
	title: "Backups by kind of data",
	method: "Each run is a full backup, a change of 1 % of the pages, and an incremental backup. The data is four " +
		"databases with pgbench's largest table, either with text that compresses 3.6 times, or as pgbench fills it.",
	contenders: []*contender{ramText, pgBackRestText, ramPgbench, pgBackRestPgbench},
	metrics: []metric{
		{name: elapsedMetric, title: "Duration of the full backup", unit: "s"},
		{name: storedMetric, title: "Size of the full backup", unit: "MB"},
		{name: incrementalMetric, title: "Duration of the incremental backup", unit: "s"},
		{name: incrementalStoredMetric, title: "Size of the incremental backup", unit: "MB"},
	},
	rows: []row{{"backup-pair", "2 GB", (*deployment).measureBackupPair}},
}

func (d *deployment) measureBackupPair() sample {
	measured := d.measureBackup(full)
	d.changePages()
	incremental := d.measureBackup(delta)
	measured[incrementalMetric] = incremental[elapsedMetric]
	measured[incrementalStoredMetric] = incremental[storedMetric]
	return measured
}
