package planner

import (
	"github.com/ramhq/ram/reconcile/feature"
	"github.com/ramhq/ram/reconcile/feature/endpoint"
	"github.com/ramhq/ram/reconcile/feature/pooler"
)

// Features lists the decisions of the optional features, in the order of their conditions. This is the only
// list of them, and must not be modified. Other files of the core import one only as the layering test permits.
var Features = []*feature.Feature{
	&endpoint.Feature,
	&pooler.Feature,
}
