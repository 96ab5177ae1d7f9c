package pg

// The names of the objects with which ram migrates a database between two servers.
const (
	// MigrationPrefix begins the names of the schemas, publications, subscriptions and roles of a migration.
	MigrationPrefix = "ram_migration_"
	// MigrationSlotPrefix begins the names of its slots. It differs from SlotPrefix, because a ram cluster drops the
	// slots with that prefix that belong to none of its nodes.
	MigrationSlotPrefix = "rammigration_"
	// GateSchema is an empty schema that exists while a migration keeps applications out of a database. It is created
	// and dropped in the transactions that revoke and restore the privilege CONNECT.
	GateSchema = "ram_gate"
)
