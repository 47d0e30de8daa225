package hostcall

// Standard lists the operations of this package. The comment on each function gives its arguments.
var Standard = Ops{
	"close": closeResource,
}
