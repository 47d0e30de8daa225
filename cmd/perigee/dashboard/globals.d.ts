// The libraries in static/lib define these globals.
import type { Idiomorph as IdiomorphLibrary } from "idiomorph";
import uPlotLibrary from "uplot";

declare global {
  const Idiomorph: typeof IdiomorphLibrary;
  const uPlot: typeof uPlotLibrary;
  type uPlot = uPlotLibrary;
}
