export { Chart } from "chart.js/auto";
export { utcTicks } from "d3-time";
