// The colours of series, in charts and in Explore's histogram.

export const GREY = "#7f8c99";
export const PALETTE = ["#1f9e78", "#4c86e8", "#e8912d", "#d9568b", "#8f6be0", "#26aec4", "#b5a520", "#3f51a3", GREY, "#a3714b"];
