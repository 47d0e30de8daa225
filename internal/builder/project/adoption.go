package project

// declines reports whether the manifest turns a kind of setting off.
func (p *Project) declines(kind string) bool {
	accepts, isDecided := p.Manifest.Adopt[kind]
	return isDecided && !accepts
}
