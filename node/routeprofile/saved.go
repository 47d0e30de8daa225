package routeprofile

import (
	"maps"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/placement"
)

const saveInterval = time.Minute

// savedProfile is an entry of Config.File, which is a JSON object with the functions' names as keys.
type savedProfile struct {
	Profile *placement.Profile `json:"profile"`
	UsedAt  time.Time          `json:"used_at"`
}

// profileFile is the state of Config.File. Only Run uses it.
type profileFile struct {
	content map[string]savedProfile
	desired *perigee.Desired // under which this node may have content
	savedAt time.Time
}

// load installs the profiles of the previous process, and removes from the file what this node may no longer have.
func (s *Service) load(v *perigee.View, now time.Time) {
	if s.cfg.File == "" {
		return
	}
	content, err := osfile.LoadMap[savedProfile](s.cfg.File)
	if err != nil {
		s.cfg.Logger.Warn("failed to read the route profiles; they will be learned again", "file", s.cfg.File, "err", err)
	}
	for name, saved := range content {
		if saved.Profile == nil {
			continue
		}
		f := s.function(name)
		f.mu.Lock()
		f.usedAt = saved.UsedAt
		s.install(f, saved.Profile, 0, v)
		f.mu.Unlock()
	}
	s.save(v, now)
}

// saveIsDue is true at once if the file describes a function that was removed, or whose residency now excludes this node.
func (s *Service) saveIsDue(v *perigee.View, now time.Time) bool {
	if s.file.desired != v.Desired {
		s.file.desired = v.Desired
		for name := range s.file.content {
			if !s.maySave(v, name) {
				return true
			}
		}
	}
	return now.Sub(s.file.savedAt) >= saveInterval
}

func (s *Service) maySave(v *perigee.View, name string) bool {
	fn := v.Desired.Functions[name]
	return fn != nil && inResidency(v, fn, s.cfg.Self)
}

func (s *Service) save(v *perigee.View, now time.Time) {
	content := map[string]savedProfile{}
	s.functions.Range(func(_, value any) bool {
		f := value.(*function)
		f.mu.Lock()
		defer f.mu.Unlock()
		if t := f.current.Load(); t.hasTrips && s.maySave(v, f.name) {
			content[f.name] = savedProfile{t.profile, f.usedAt}
		}
		return true
	})
	s.file.savedAt = now
	if s.cfg.File == "" || (s.file.content != nil && maps.Equal(content, s.file.content)) {
		return
	}
	if err := osfile.SaveMap(s.cfg.File, content); err != nil {
		s.cfg.Logger.Warn("failed to save the route profiles", "err", err)
		content = nil
		_ = osfile.SaveMap(s.cfg.File, content) // a full disk must not preserve names that have to go
	}
	s.file.content = content
}
