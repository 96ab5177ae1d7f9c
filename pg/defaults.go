package pg

// Locale is the locale with which ram runs initdb.
const Locale = "C.UTF-8"

// PlainDefaultsSetting marks the configuration of a cluster that has the settings which initdb chooses. Clusters that
// ram 0.2 has created lack them. PostgreSQL ignores the setting; a backup contains it, so a restore can distinguish the two.
const PlainDefaultsSetting = "ram.plain_defaults"

// HasPlainDefaults reports whether the text of a configuration file has PlainDefaultsSetting.
func HasPlainDefaults(conf string) bool {
	entries, _ := ParseConf(conf) // ramd writes no syntax error, and reverts one
	return EffectiveConf(entries)[PlainDefaultsSetting] != ""
}
