// Package health derives the list of a cluster's problems, its conditions, from the cluster state, the reports and the
// plan. ramctrl health, the status, the web page, the metric ramd_condition, events and notifications all show that
// list. No decision about a server reads it.
//
// [Of] returns the list. A [Tracker] turns its changes into alerts, which are logged as events and delivered to the
// notify blocks.
//
// Each kind of condition is one rule, in the file of its subject. A problem that only a node can detect arrives in
// state.Report.Conditions instead. Either needs a meaning and a remedy for the reference.
//
// An alert is a condition whose start has been logged as an event; the cluster state keeps it until the condition ends.
// A notice is a condition with the severity Info. The rule of a condition determines its delays and exemptions.
package health
