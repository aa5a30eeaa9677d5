"""A mapped frame is named after the function around it in the original source. `^` marks the position."""

import pytest

from facade.sentry.source_maps.enclosing_function import enclosing_function


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("export function total(cart) {\n  return cart.^net", "total"),
        ("export default async function* total<T>(cart: T): Promise<{ a: 1 }> {\n  ^yield", "total"),
        ("function total(cart) { return cart.^net", "total"),
        ("function total(cart)\n{\n\treturn cart.^net", "total"),
        ("function a() {\n  b();\n}\nfunction total() {\n// function c() {\n\n  ^d()", "total"),
        ("function total() {\n  function inner() {\n    a();\n  }\n  ^b()", "total"),
        ("function total() {\n  if (a) {\n    b();\n  } else if (c) {\n    for (d of e) {\n      ^f()", "total"),
        ("function total() {\n  try {\n    a();\n  } catch (error) {\n    ^b()", "total"),
        ("function Cart({\n  items,\n}: {\n  items: Item[];\n}) {\n  ^a()", "Cart"),
        ("function Cart() {\n  return (\n    <p>\n      It's {a.^b}", "Cart"),
        ("function total() {\n  log('function a() {', ^b)", "total"),
        ("const total = (cart) => cart.^net", "total"),
        ("const total = cart =>\n  cart.^net", "total"),
        ("export const Cart: React.FC<Props> = async ({ items }): Promise<void> => {\n  ^a()", "Cart"),
        ("const total = (\n  cart: Cart,\n): number => {\n  ^a()", "total"),
        ("exports.total = function (cart) {\n  ^a()", "total"),
        ("function Cart() {\n  const pay = useCallback(() => {\n    ^a()", "pay"),
        ("function Cart() {\n  const pay = useCallback(\n    async () => {\n      ^a()", "pay"),
        ("function Cart() {\n  return <a key={1} onClick={() => a.^b}", "onClick"),
        ("function Cart() {\n  return <a onClick={() => a.b}>{c.^d}", "Cart"),
        ("function Cart() {\n  useEffect(function track() {\n    ^a()", "track"),
        ("function total() {\n  const nets = items.map((item) => item.^net", "total"),
        ("function total() {\n  const net = (a) => a.net, b = ^c()", "total"),
        ("const jobs = {\n  a() {},\n  archive: async (order) => {\n    ^b()", "archive"),
        ("export default {\n  methods: {\n    async pay(order) {\n      ^a()", "pay"),
        ("class Cart extends Base<T> {\n  private get total(): number {\n    ^a()", "Cart.total"),
        ("class Cart {\n  pay = () => {\n    ^a()", "Cart.pay"),
        ("class PayError extends Error {\n  constructor(text) {\n    ^super(text)", "new PayError"),
        ("app.get('/cart', async (request) => {\n  ^a()", "<anonymous>"),
        ("function total() {}\n^a()", ""),
    ],
)
def test_the_name_is_that_of_the_innermost_named_function(source, name):
    assert name == enclosing_function(source.partition("^")[0].split("\n"))
