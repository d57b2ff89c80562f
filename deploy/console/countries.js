// Outlines by Natural Earth (public domain), as rings of [longitude, latitude].
import { feature } from "topojson-client";
import world from "world-atlas/countries-110m.json";

export const rings = feature(world, world.objects.countries).features.flatMap(({ geometry }) =>
  geometry.type === "Polygon" ? geometry.coordinates : geometry.coordinates.flat(),
);
