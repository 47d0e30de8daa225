// Package subprocess starts and stops the user's programs, in the way that each system needs.
package subprocess
