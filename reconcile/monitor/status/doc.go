// Package status describes the health of the cluster.
//
// From the cluster state, the leader's observations and the resulting plan, it derives the status shown by ramctrl
// status and the metrics ([Of]), and the events caused by a new observation ([EventsOf]). It makes no decisions; it
// only reports the decisions of packages failover and planner, and the conditions of package health.
package status
