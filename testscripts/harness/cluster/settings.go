package cluster

import "github.com/google/go-cmp/cmp"

// Show returns the value of a setting on the nodes a, b and c, by node name.
func (c *Cluster) Show(name string) map[string]string {
	values := map[string]string{}
	for _, node := range ABC {
		values[node] = c.Query(node, "SHOW "+name)[0]
	}
	return values
}

// Everywhere returns the result of Show if all nodes have the same value.
func Everywhere(value string) map[string]string {
	return map[string]string{"a": value, "b": value, "c": value}
}

// CheckShown checks that Show returns want for a setting.
func (c *Cluster) CheckShown(name string, want map[string]string) {
	c.t.Helper()
	if diff := cmp.Diff(want, c.Show(name)); diff != "" {
		c.t.Errorf("%s (-want +got):\n%s", name, diff)
	}
}
