package pg

import "slices"

// OutputPluginsSetting lists the libraries that logical replication slots may use. The minor releases of August 2026
// introduced it. An earlier release neither starts with a configuration file that sets it, nor reloads such a file.
//
// See https://www.postgresql.org/docs/current/runtime-config-replication.html#GUC-OUTPUT-PLUGIN-LIBRARIES.
const OutputPluginsSetting = "output_plugin_libraries"

// OutputPlugins returns the plugins that a server with OutputPluginsSetting permits, given its configured settings.
func OutputPlugins(settings map[string]string) []string {
	if list, set := settings[OutputPluginsSetting]; set {
		return SplitList(list)
	}
	return []string{"pgoutput", "test_decoding"}
}

// PermitsOutputPlugin reports whether OutputPlugins includes a plugin. PostgreSQL compares the names literally.
func PermitsOutputPlugin(settings map[string]string, plugin string) bool {
	return slices.Contains(OutputPlugins(settings), plugin)
}
