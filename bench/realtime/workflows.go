//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
	"github.com/perigee-edge/perigee/node/admin"
)

// measureWorkflowSteps compares three nodes with `wrangler dev`, or with three nodes of the binary in BASELINE, in alternating turns.
func (b *bench) measureWorkflowSteps(ctx context.Context, dir string) error {
	return b.withObserver(func(o *observer) error {
		return b.withFlowCluster(ctx, filepath.Join(dir, "perigee"), voters, o, func(c *flowCluster) error {
			if program := os.Getenv("BASELINE"); program != "" {
				return b.withProgram(program, dir).withFlowCluster(ctx, filepath.Join(dir, "baseline"), voters, o, func(baseline *flowCluster) error {
					return b.compareSteps(ctx, "baseline", [2]flowServer{c.gateway(0), baseline.gateway(0)})
				})
			}
			return b.withWrangler(ctx, filepath.Join(dir, "wrangler"), o, func(wrangler flowServer) error {
				return b.compareSteps(ctx, "wrangler", [2]flowServer{c.gateway(0), wrangler})
			})
		})
	})
}

// withProgram returns the settings for another binary. It gets its own compiled code in dir, because releases evict each other's.
func (b *bench) withProgram(program, dir string) *bench {
	other := *b
	other.program = program
	other.codeDir = filepath.Join(dir, "code")
	return &other
}

func (b *bench) compareSteps(ctx context.Context, peer string, servers [2]flowServer) error {
	var times, rates [2][]float64
	var timeRatios, rateRatios []float64
	for turn := range b.scaled(5) {
		for i, s := range servers {
			prefix := fmt.Sprint("turn", turn, "-", i)
			step, errTime := s.timeStep(ctx, prefix)
			rate, errRate := s.stepsPerSecond(ctx, prefix)
			if err := errors.Join(errTime, errRate); err != nil {
				return err
			}
			times[i] = append(times[i], step.Seconds()*1000)
			rates[i] = append(rates[i], rate)
		}
		timeRatios = append(timeRatios, times[0][turn]/times[1][turn])
		rateRatios = append(rateRatios, rates[0][turn]/rates[1][turn])
	}

	for i, prefix := range []string{"workflow_", peer + "_workflow_"} {
		printFigure(prefix+"step_ms", stats.Median(times[i]))
		printFigure(prefix+"steps_per_s", stats.Median(rates[i]))
	}
	printFigure("workflow_step_vs_"+peer, stats.Median(timeRatios))
	printFigure("workflow_rate_vs_"+peer, stats.Median(rateRatios))
	return nil
}

// timeStep returns the median time of a step in one instance.
func (s flowServer) timeStep(ctx context.Context, id string) (time.Duration, error) {
	const steps = 100
	if err := s.create(ctx, flowParams{Steps: steps}, id); err != nil {
		return 0, err
	}
	err := s.observer.awaitStep(ctx, steps-1, id)
	return medianInterval(s.observer.of(id)), err
}

func medianInterval(reports []report) time.Duration {
	var intervals []time.Duration
	for i := 1; i < len(reports); i++ {
		intervals = append(intervals, reports[i].at.Sub(reports[i-1].at))
	}
	return stats.Median(intervals)
}

// stepsPerSecond includes the time that it takes to create the instances.
func (s flowServer) stepsPerSecond(ctx context.Context, prefix string) (float64, error) {
	const instances, steps = 50, 20
	ids, began := instanceIDs(prefix, instances), time.Now()
	if err := s.create(ctx, flowParams{Steps: steps}, ids...); err != nil {
		return 0, err
	}
	err := s.observer.awaitStep(ctx, steps-1, ids...)
	return instances * steps / time.Since(began).Seconds(), err
}

// measureWorkflowHistory times the late steps of a long instance, and its replay after a restart of the node.
func (b *bench) measureWorkflowHistory(ctx context.Context, dir string) error {
	const id, window = "long", 100
	steps := max(b.scaled(10_000), 3*window)
	return b.withObserver(func(o *observer) error {
		return b.withFlowCluster(ctx, dir, 1, o, func(c *flowCluster) error {
			if err := c.gateway(0).create(ctx, flowParams{Steps: steps, After: "events"}, id); err != nil {
				return err
			}
			if err := o.awaitStep(ctx, steps-1, id); err != nil {
				return err
			}
			reports := o.of(id)
			early, late := medianInterval(reports[window/2:][:window]), medianInterval(reports[len(reports)-window:])
			printFigure("workflow_history_steps", float64(steps))
			printFigure("workflow_last_step_vs_100", late.Seconds()/early.Seconds())

			if err := sleep(ctx, time.Second); err != nil { // for the commit of the last step
				return err
			}
			c.Kill()
			if err := c.Restart(ctx); err != nil {
				return err
			}
			if err := c.gateway(0).warmUp(ctx); err != nil {
				return err
			}

			began := time.Now()
			if err := c.gateway(0).send(ctx, id, 0); err != nil {
				return err
			}
			err := o.awaitStep(ctx, steps, id)
			printFigure("workflow_resume_s", time.Since(began).Seconds())
			return err
		})
	})
}

// measureWorkflowIdle compares two nodes that differ only in their sleeping instances, before and after a restart.
func (b *bench) measureWorkflowIdle(ctx context.Context, dir string) error {
	return b.withObserver(func(o *observer) error {
		return b.withFlowCluster(ctx, filepath.Join(dir, "empty"), 1, o, func(empty *flowCluster) error {
			return b.withFlowCluster(ctx, filepath.Join(dir, "full"), 1, o, func(full *flowCluster) error {
				ids := instanceIDs("sleeper", b.scaled(100_000))
				printFigure("workflow_sleeping", float64(len(ids)))
				pids := []int{full.PID(0)}
				before, began := serve.ThreadTimes(pids), time.Now()
				if err := full.gateway(0).createSleepers(ctx, ids); err != nil {
					return err
				}
				printFigure("workflow_created_per_s", float64(len(ids))/time.Since(began).Seconds())
				printFigure("workflow_create_cpu_ms", serve.CPUSince(before, pids).Seconds()*1000/float64(len(ids)))

				// Otherwise this node would have been idle for half an hour longer, and have returned more memory.
				if err := empty.gateway(0).warmUp(ctx); err != nil {
					return err
				}
				if err := compareIdleNodes(ctx, "workflow_idle", empty, full); err != nil {
					return err
				}

				for _, c := range []*flowCluster{empty, full} {
					c.Kill()
					if err := c.Restart(ctx); err != nil {
						return err
					}
					if err := c.gateway(0).warmUp(ctx); err != nil {
						return err
					}
				}
				return compareIdleNodes(ctx, "workflow_restarted_idle", empty, full)
			})
		})
	})
}

func (s flowServer) createSleepers(ctx context.Context, ids []string) error {
	const batchSize = 100
	creating, ctx := errgroup.WithContext(ctx)
	creating.SetLimit(2)
	for batch := range slices.Chunk(ids, batchSize) {
		creating.Go(func() error {
			if err := await(ctx, func() error { return s.create(ctx, flowParams{Steps: 1, After: "sleep"}, batch...) }); err != nil {
				return err
			}
			return s.observer.awaitStep(ctx, 0, batch...)
		})
	}
	return creating.Wait()
}

// burstSettling includes the last release of memory after a burst of objects (runtime/residents.go).
const burstSettling = 2 * time.Minute

func compareIdleNodes(ctx context.Context, figure string, empty, full *flowCluster) error {
	without, with := []int{empty.PID(0)}, []int{full.PID(0)}
	errSettle := sleep(ctx, burstSettling)
	beforeWithout, beforeWith := serve.ThreadTimes(without), serve.ThreadTimes(with)
	if err := errors.Join(errSettle, sleep(ctx, idleWindow)); err != nil {
		return err
	}
	printFigure(figure+"_cpu_vs_none", serve.CPUSince(beforeWith, with).Seconds()/serve.CPUSince(beforeWithout, without).Seconds())
	memory := serve.MemoryMiB(with)
	printFigure(figure+"_mib", memory)
	printFigure(figure+"_memory_vs_none", memory/serve.MemoryMiB(without))
	return nil
}

// releaseWithoutWorkflows is the commit of release 0.9.
const releaseWithoutWorkflows = "90ff3b7b"

// measureWorkflowUnused compares the costs of a function that has no Workflow with those on releaseWithoutWorkflows.
func (b *bench) measureWorkflowUnused(ctx context.Context, dir string) error {
	earlier := b.withProgram(os.Getenv("BASELINE"), dir)
	if earlier.program == "" {
		build := exec.CommandContext(ctx, "internal/test/compat/build-release.sh", releaseWithoutWorkflows)
		build.Stderr = os.Stderr
		program, err := build.Output()
		if err != nil {
			return fmt.Errorf("build the baseline: %w", err)
		}
		earlier.program = strings.TrimSpace(string(program))
	}

	return b.withCluster(ctx, filepath.Join(dir, "present"), 1, func(present *survive.Cluster) error {
		return earlier.withCluster(ctx, filepath.Join(dir, "earlier"), 1, func(baseline *survive.Cluster) error {
			return b.compareCosts(ctx, [2]*survive.Cluster{present, baseline}, filepath.Join(dir, "app"))
		})
	})
}

// compareCosts prints the costs of the program in appDir on one cluster, relative to another. It copies the program to app.
func (b *bench) compareCosts(ctx context.Context, clusters [2]*survive.Cluster, app string) error {
	var fuel, size [2]float64
	for i, c := range clusters {
		var err error
		if fuel[i], size[i], err = fuelAndSize(ctx, c); err != nil {
			return err
		}
	}
	printFigure("workflow_unused_fuel_vs_0_9", fuel[0]/fuel[1])
	printFigure("workflow_unused_bundle_vs_0_9", size[0]/size[1])

	if err := os.CopyFS(app, os.DirFS(appDir)); err != nil {
		return err
	}

	// The machine's speed drifts by more than the difference, so the clusters take turns, and each goes first in half of them.
	var ratios []float64
	for turn := range b.scaled(40) {
		if err := os.WriteFile(filepath.Join(app, "perigee.toml"), fmt.Appendf(nil, "env.VERSION = '%d'", turn), 0o600); err != nil {
			return err
		}
		var used [2]time.Duration
		for _, i := range []int{turn % 2, 1 - turn%2} {
			pids := []int{clusters[i].PID(0)}
			before := serve.ThreadTimes(pids)
			if err := serve.Run(clusters[i].Command(ctx, "deploy", app, "--rollout", "all")); err != nil {
				return err
			}
			used[i] = serve.CPUSince(before, pids)
		}
		ratios = append(ratios, used[0].Seconds()/used[1].Seconds())
	}
	printFigure("workflow_unused_startup_vs_0_9", stats.Median(ratios))
	return nil
}

// fuelAndSize returns the fuel of a call to the program in appDir, and the size of its bundle.
func fuelAndSize(ctx context.Context, c *survive.Cluster) (fuel, size float64, _ error) {
	const calls = 200
	node := admin.NewSocketClient(c.DataDir(0).Socket())
	before, errBefore := node.Usage(ctx, function)
	for range calls {
		if _, err := gateway(c, 0).call(ctx, "first", "write"); err != nil {
			return 0, 0, err
		}
	}
	errSettle := sleep(ctx, idleSettling) // an object's fuel is counted when it goes to sleep, at the latest
	after, errAfter := node.Usage(ctx, function)
	fn, _, errFunction := node.Function(ctx, function)
	if err := errors.Join(errBefore, errSettle, errAfter, errFunction); err != nil {
		return 0, 0, err
	}
	return float64(after.Total.Fuel-before.Total.Fuel) / calls, float64(fn.Live.Size), nil
}
