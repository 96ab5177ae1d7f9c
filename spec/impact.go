package spec

// Impact is a class of harm that a change of the spec can do.
type Impact string

const (
	// ImpactNone means that clients do not notice the change, and that it takes nothing away.
	ImpactNone Impact = "none"
	// ImpactInterrupt means that clients are disconnected or wait, and then work as before.
	ImpactInterrupt Impact = "interrupt"
	// ImpactLockout means that clients cannot connect, or lose access to something, until they or the spec are changed.
	ImpactLockout Impact = "lockout"
	// ImpactWeaken means that the data is less protected against loss or against unauthorized access.
	ImpactWeaken Impact = "weaken"
	// ImpactDestroy means that something is lost which a return to the previous spec does not bring back.
	ImpactDestroy Impact = "destroy"
)
